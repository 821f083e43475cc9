package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
)

// trainFunc connects a run's coordinator to its workers, and runs it until the job has ended.
type trainFunc func(
	ctx context.Context, r *sweep.Trial, cfg coordinator.Config, onUpdate func(*coordpb.JobUpdate),
) error

// trainRun trains a run until it has ended, and returns its last status. A failed run is no error.
// Like dpt train, it gives the run a coordinator and a state of its own, so that dpt resume can
// continue it.
func (f *sweeper) trainRun(
	ctx context.Context, r *sweep.Trial, train trainFunc, onUpdate func(*coordpb.JobUpdate),
) (*coordpb.Job, error) {
	release, err := outputs.Claim(r.Dir)
	if err != nil {
		return nil, err
	}
	defer release()

	cfg := coordinator.Config{
		Settings: r.Settings, Out: r.Dir, Choices: run.Choices(r.Point), Flags: map[string]string{},
		Resume:       r.File != nil && r.File.Failure != "",
		CommitWindow: coordinator.MaxCommitWindow, Version: cli.Version(), Logger: f.jobLogger, InSweep: true,
	}
	cfg.FindModel = func(ctx context.Context, model string) (string, error) {
		return flags.FindModel(ctx, model, f.jobLogger, f.stderr)
	}

	err = train(ctx, r, cfg, onUpdate)
	_, jobFailed := errors.AsType[*outputs.FailedError](err)
	_, workersFailed := errors.AsType[*localworkers.FailedError](err)
	switch {
	case workersFailed:
		f.lostWorkers = true
	case err != nil && !jobFailed:
		return nil, err
	}

	last, readErr := outputs.ReadJob(r.Dir)
	if last == nil {
		return nil, cmp.Or(readErr, err, fmt.Errorf("%s has no job.json", r.Dir))
	}
	return last, nil
}
