package local_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/worker/local"
)

// This example trains the embedded demo model. Set settings.Model and settings.Data for a real one.
func ExampleTrain() {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	settings := job.DefaultSettings()
	settings.BatchSize = 2
	settings.Task = "cb"
	settings.PromptLength = 4
	settings.Steps = 2
	settings.EvalEvery = -1

	result, err := local.Train(context.Background(), local.Config{
		Config: coordinator.Config{Settings: settings, Out: dir},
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
