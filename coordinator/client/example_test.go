package client_test

import (
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/resolver"
)

// This example submits a job, waits for it and downloads its outputs.
func Example() {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	// The coordinator would normally run elsewhere, as "dpt-coord --queue".
	ctx, addr, secret, stop := startQueue(dir)
	defer stop()

	c, err := client.New(client.Config{Addrs: []string{addr}, Secret: secret, RetryTimeout: client.RetryForever})
	if err != nil {
		log.Fatal(err)
	}
	request := resolver.Request{Task: "cb", PromptLength: 4, BatchSize: 2, Steps: 2, EvalEvery: new(int64(-1))}
	resolved, err := resolver.Load(ctx, request, nil)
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
