package sweepcmd

import (
	"context"
	"io"
	"log/slog"

	"github.com/dptune/dpt/cmd/internal/flags/jobflags"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/tiny"
)

// defaultWorkers returns the largest number of local workers that have work and fit in memory in
// every run. All runs share the workers, and a worker without work would leave its cores idle.
func defaultWorkers(
	ctx context.Context, machine localworkers.Machine, grid sweep.Grid, logger *slog.Logger, stderr io.Writer,
) int {
	count := machine.MaxCount()
	for _, group := range groupRuns(grid.ShardRuns()) {
		if count == 1 || ctx.Err() != nil {
			break
		}

		demand, err := demandOf(ctx, grid, group.first, logger, stderr)
		if err != nil {
			// The run itself reports the error, or succeeds later. One worker is always safe.
			logger.Warn("cannot size a run; starting one worker", "run", group.first.Key(), "reason", err)
			return 1
		}
		count = min(count, machine.Count(demand))
	}
	return count
}

// demandOf downloads a run's files if necessary, and returns what the run asks of its workers.
func demandOf(
	ctx context.Context, grid sweep.Grid, run sweep.Run, logger *slog.Logger, stderr io.Writer,
) (demand localworkers.Demand, err error) {
	s, err := grid.RunSettings(run)
	if err != nil {
		return demand, err
	}
	if err := jobflags.FindFiles(ctx, &s, logger, stderr); err != nil {
		return demand, err
	}

	microBatch := s.MicroBatch
	if microBatch == 0 { // The job chooses the size from the lengths of its examples.
		j, err := job.Load(s, slog.New(slog.DiscardHandler))
		if err != nil {
			return demand, err
		}
		microBatch = j.Spec.MicroBatch
	}

	demand.MicroBatches = (s.BatchSize + microBatch - 1) / microBatch
	demand.FineTunes = s.FineTunes()
	demand.Parameters, err = countParameters(s.Model)
	return demand, err
}

// countParameters returns the number of weights in a checkpoint, without reading them.
func countParameters(dir string) (count int64, err error) {
	weights, err := tiny.Opener(dir)()
	if err != nil {
		return 0, err
	}

	for _, name := range weights.Names() {
		elements := int64(1)
		for _, size := range weights.Shape(name) {
			elements *= int64(size)
		}
		count += elements
	}
	return count, weights.Close()
}
