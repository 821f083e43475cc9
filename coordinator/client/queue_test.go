package client_test

import (
	"context"
	"log"
	"net"
	"sync"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/worker/launch"
)

// startQueue runs a queue with one worker in dir. ctx ends when the queue does.
func startQueue(dir string) (ctx context.Context, addr string, secret *auth.Secret, stop func()) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	secret, err = auth.NewSecret()
	if err != nil {
		log.Fatal(err)
	}

	ctx, cancel := context.WithCancelCause(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		queue := coordinator.Config{Queue: true, Listener: listener, Out: dir}
		_, err := launch.Run(ctx, launch.Config{Config: queue, Secret: secret})
		cancel(err)
	})

	return ctx, listener.Addr().String(), secret, func() {
		cancel(nil)
		running.Wait()
	}
}
