package jobcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/trace"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
)

// Trace returns the "dpt trace" command.
func Trace() *cli.Command {
	var f flags.Coordinator
	file, steps := "trace.json", 10
	cmd := cli.NewCommand("dpt trace", "[--coord ADDRESS | --out DIR] [--steps N] [--file FILE]",
		"Export a timeline of the running job's recent steps: each worker's gradient computation, all-reduce and "+
			"update, and the commit. Open the file in Perfetto (ui.perfetto.dev) or chrome://tracing. All "+
			"timestamps use the coordinator's clock.")
	cmd.Short = "Export a timeline of recent training steps"
	cmd.Examples = []cli.Example{
		{Command: "dpt trace --out runs/cb --steps 20 --file cb.json"},
	}
	f.BindWithDir(cmd)
	g := cmd.Group("Trace")
	g.Int(&steps, "steps", "export the last `N` steps, at most 128", cli.Between(1, 128))
	g.String(&file, "file", "write the trace to `FILE` in the Chrome trace event format", cli.NotEmpty)
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		c, err := f.Connect(cmd)
		if err != nil {
			return err
		}
		list, err := coordpb.NewJobsClient(c).Trace(ctx, &coordpb.TraceSteps{Limit: int32(steps)})
		if err != nil {
			return err
		}
		if len(list.Steps) == 0 {
			return errors.New("the coordinator has not completed a step yet; check dpt status")
		}
		data, err := trace.Marshal(list.Steps)
		if err != nil {
			return err
		}
		if err := fsutil.WriteFileAtomic(file, data); err != nil {
			return err
		}
		_, err = fmt.Fprintf(std.Out, "%s: %s up to step %d, for ui.perfetto.dev\n", file,
			format.Count(len(list.Steps), "step"), list.Steps[len(list.Steps)-1].Step)
		return err
	}
	return cmd
}
