package train_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/worker/train"
)

// This example trains the embedded demo model. Set request.Model and request.Data for a real one.
func ExampleRun() {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	request := resolver.Request{Task: "cb", PromptLength: 4, BatchSize: 2, Steps: 2, EvalEvery: new(int64(-1))}
	resolved, err := resolver.Load(context.Background(), request, nil)
	if err != nil {
		log.Fatal(err)
	}

	result, err := train.Run(context.Background(), train.Config{
		Settings: resolved,
		Out:      dir,
		OnUpdate: func(u *coordpb.JobUpdate) {
			for _, s := range u.Steps {
				fmt.Println("step", s.Step)
			}
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("saved the adapter of step", result.AdapterStep)
	// Output:
	// step 1
	// step 2
	// saved the adapter of step 2
}
