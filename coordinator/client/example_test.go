package client_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/resolver"
)

// This example waits for a job and downloads its outputs.
func Example() {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	// The coordinator would normally run elsewhere, as "dpt-coord --stay".
	request := resolver.Request{Task: "cb", PromptLength: 4, BatchSize: 2, Steps: 2, EvalEvery: new(int64(-1))}
	addr, secret, stop := startCoordinator(filepath.Join(dir, "run"), request)
	defer stop()

	c, err := client.New(client.Config{Addrs: []string{addr}, Secret: secret, RetryTimeout: client.RetryForever})
	if err != nil {
		log.Fatal(err)
	}

	ctx := context.Background()
	j, err := c.Watch(ctx, &coordpb.WatchJob{}, nil)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := c.Fetch(ctx, filepath.Join(dir, "download"), nil); err != nil {
		log.Fatal(err)
	}
	fmt.Println(j.Status, "at step", j.Step)
	// Output: finished at step 2
}
