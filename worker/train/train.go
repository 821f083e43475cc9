// Package train trains a job on one machine, within the calling process.
package train

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/worker/launch"
)

// Config configures [Run]. Settings and Out are required. The zero value of any other field
// selects the default of "dpt train".
type Config struct {
	// Settings describes the job; get them from resolver.Load. A model or a data set on the Hugging
	// Face Hub is downloaded.
	Settings job.Settings
	// Out is the run's directory.
	Out string
	// Overwrite replaces another job's run in Out.
	Overwrite bool
	// Resume continues a run that has failed or stopped early, and lets Settings extend it.
	Resume bool

	// Workers is the number of workers. It defaults to 1, and does not affect the result.
	Workers int
	// Engine selects the workers' device, engine and memory limit. By default, they share the CPU
	// cores equally.
	Engine model.Options

	// OnUpdate, if not nil, receives the job's new steps and evaluations.
	OnUpdate func(*coordpb.JobUpdate)
	// Logger receives warnings and progress. If it is nil, nothing is logged.
	Logger *slog.Logger
}

// Result summarizes a finished job. Its files are in Config.Out.
type Result struct {
	Steps        int64        // Steps is the number of steps trained.
	AdapterStep  int64        // AdapterStep is the step from which the saved adapter comes.
	StoppedEarly string       // StoppedEarly says why early stopping ended the job, or is empty.
	Seconds      float64      // Seconds is the time of all steps and evaluations, across restarts.
	StateDigest  string       // StateDigest is the BLAKE3 of the last trainer state, in hexadecimal.
	Evaluations  []Evaluation // Evaluations is in the order of the steps.
	Untuned      *Evaluation  // Untuned is the evaluation of the model without an adapter, or nil.
}

// Evaluation holds the scores of the state after a step.
type Evaluation struct {
	Step     int64
	Split    string
	Examples int64
	Loss     float64         // Loss is the mean over the target tokens, in nats.
	Metrics  dataset.Metrics // Metrics are in percent.
	Score    float64         // Score selects the best state; higher is better.
}

// Run runs a job to completion and writes its outputs to cfg.Out. If ctx is canceled, the error
// wraps its cause, and calling Run again resumes from the last committed step.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	finished, err := launch.Run(ctx, launch.Config{
		Config: coordinator.Config{
			Settings: cfg.Settings, Out: cfg.Out, Overwrite: cfg.Overwrite, Resume: cfg.Resume,
			Nodes: cfg.Workers, CommitWindow: coordinator.MaxCommitWindow, Logger: cfg.Logger,
		},
		Engine:   cfg.Engine,
		OnUpdate: cfg.OnUpdate,
	})
	if err != nil {
		return nil, err
	}

	result := &Result{
		Steps: int64(finished.Steps), AdapterStep: int64(finished.AdapterStep), StoppedEarly: finished.StoppedEarly,
		Seconds: finished.Seconds, StateDigest: finished.StateDigest.String(),
	}
	for _, committed := range finished.Evaluations {
		e, err := evaluationOf(committed)
		if err != nil {
			return nil, err
		}
		result.Evaluations = append(result.Evaluations, *e)
	}
	if finished.Untuned != nil {
		result.Untuned, err = evaluationOf(*finished.Untuned)
	}
	return result, err
}

func evaluationOf(e coordinator.Evaluation) (*Evaluation, error) {
	result := &Evaluation{Step: int64(e.Step), Split: e.Split, Examples: e.Examples, Loss: e.Loss, Score: e.Score}
	if err := json.Unmarshal(e.Metrics, &result.Metrics); err != nil {
		return nil, fmt.Errorf("metrics of step %d: %w", e.Step, err)
	}
	return result, nil
}
