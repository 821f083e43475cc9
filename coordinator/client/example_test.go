package client_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"
	"sync"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/settings"
	"github.com/dptune/dpt/worker/launch"
)

// This example submits a job, waits for it and downloads its outputs.
func Example() {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	// Start a coordinator to connect to. It would normally run elsewhere.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}

	secret, err := auth.NewSecret()
	if err != nil {
		log.Fatal(err)
	}

	var running sync.WaitGroup
	defer running.Wait()

	ctx, stop := context.WithCancelCause(context.Background())
	defer stop(nil)

	running.Go(func() {
		queue := coordinator.Config{Queue: true, Listener: listener, Out: dir}
		_, err := launch.Run(ctx, launch.Config{Config: queue, Secret: secret})
		stop(err)
	})

	c, err := client.New(client.Config{
		Addrs: []string{listener.Addr().String()}, Secret: secret, RetryTimeout: client.RetryForever,
	})
	if err != nil {
		log.Fatal(err)
	}
	request := settings.Request{Task: "cb", PromptLength: 4, BatchSize: 2, Steps: 2, EvalEvery: new(int64(-1))}
	resolved, err := settings.Load(ctx, request, nil)
	if err != nil {
		log.Fatal(err)
	}

	if _, err := c.Submit(ctx, "cb-1", resolved); err != nil {
		log.Fatal(err)
	}

	j, err := c.Watch(ctx, &coordpb.WatchJob{Job: "cb-1"}, nil)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := c.Fetch(ctx, j.Id, filepath.Join(dir, "download"), nil); err != nil {
		log.Fatal(err)
	}
	fmt.Println(j.Name, j.Status, "at step", j.Step)
	// Output: cb-1 finished at step 2
}
