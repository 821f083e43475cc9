package sweepcmd

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/dryrun"
	"github.com/dptune/dpt/cmd/internal/flags/jobflags"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/internal/format"
)

// measureEach is the time for which a dry run trains, and then evaluates, each group of runs.
const measureEach = 2 * time.Second

// runGroup holds runs that take equally long, because only their seeds and learning rates differ.
type runGroup struct {
	name  string
	first sweep.Run
	runs  int
}

func groupRuns(runs []sweep.Run) (groups []runGroup) {
	index := map[string]int{}
	for _, run := range runs {
		shared := run
		shared.LR = 0
		shared.Seed = 0
		name := strings.TrimSuffix(shared.Key(), "-seed0")
		if _, ok := index[name]; !ok {
			index[name] = len(groups)
			groups = append(groups, runGroup{name: name, first: run})
		}
		groups[index[name]].runs++
	}
	return groups
}

// estimate prints the steps and the measured time of each group of runs, and their totals.
func (f *sweepFlags) estimate(ctx context.Context, grid sweep.Grid, std cli.IO) error {
	recipe, length, err := grid.Budget()
	if err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "Sweep: %s of %s each, with the recipe %s\n",
		format.Count(grid.Total(), "run"), length, recipe)

	var steps int64
	var seconds float64
	var unmeasured int
	for _, group := range groupRuns(grid.ShardRuns()) {
		e, err := f.measure(ctx, grid, group.first, std.Err)
		if err != nil {
			return fmt.Errorf("run %s: %w", group.first.Key(), err)
		}
		if e == nil {
			unmeasured += group.runs
			fmt.Fprintf(std.Out, "  %s: %s, not measured\n", group.name, format.Count(group.runs, "run"))
			continue
		}

		each := e.Training().Seconds() + e.Evaluating().Seconds()
		steps += int64(group.runs) * e.Steps
		seconds += float64(group.runs) * each
		fmt.Fprintf(std.Out, "  %s: %s of %s, %s each\n", group.name, format.Count(group.runs, "run"),
			format.Count(e.Steps, "step"), format.Duration(each))
	}

	total := fmt.Sprintf("Total: %s, %s on this machine", format.Count(steps, "step"), format.Duration(seconds))
	if unmeasured > 0 {
		total += fmt.Sprintf(", plus %s of full fine-tuning", format.Count(unmeasured, "run"))
	}
	_, err = fmt.Fprintln(std.Out, total)
	return err
}

// measure times a few batches of a run. It returns nil for full fine-tuning, which it cannot time.
func (f *sweepFlags) measure(
	ctx context.Context, grid sweep.Grid, run sweep.Run, stderr io.Writer,
) (*dryrun.Estimate, error) {
	s, err := grid.RunSettings(run)
	if err != nil || s.FineTunes() {
		return nil, err
	}

	logger := f.log.Logger(stderr)
	if err := jobflags.FindFiles(ctx, &s, logger, stderr); err != nil {
		return nil, err
	}
	return dryrun.Run(ctx, s, f.devices.Options(0), measureEach, slog.New(slog.DiscardHandler))
}
