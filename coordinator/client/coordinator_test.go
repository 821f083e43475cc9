package client_test

import (
	"context"
	"log"
	"net"
	"sync"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/worker/launch"
)

// startCoordinator trains a job in dir with one worker, and stays until stop is called. stop
// waits for the end of the job, which a client may learn of before the coordinator is done with it.
func startCoordinator(dir string, request resolver.Request) (addr string, secret *auth.Secret, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	settings, err := resolver.Load(ctx, request, nil)
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	secret, err = auth.NewSecret()
	if err != nil {
		log.Fatal(err)
	}

	ended := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		cfg := coordinator.Config{Settings: settings, Stay: true, Listener: listener, Out: dir}
		cfg.Observer.Staying = func(*coordinator.Result, error) { close(ended) }
		if _, err := launch.Run(ctx, launch.Config{Config: cfg, Secret: secret}); err != nil {
			log.Fatal(err)
		}
	})

	return listener.Addr().String(), secret, func() {
		<-ended
		cancel()
		running.Wait()
	}
}
