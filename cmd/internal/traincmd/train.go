package traincmd

import (
	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
)

// Train returns the "dpt train" command.
func Train() *cli.Command { return build(newTrainCommand) }

func newTrainCommand(
	s *job.Settings, cfg *coordinator.Config, o *options, log *cli.Log,
) (*cli.Command, *jobflags.Flags) {
	cmd := cli.NewCommand("dpt train", "[flags]",
		"Tunes a soft prompt for a frozen T5 on this machine, decomposed unless --method says otherwise, and writes "+
			"it. Without --model and --data it trains an embedded tiny T5 on an embedded tiny data set. Defaults "+
			"are the paper's. Ctrl-C stops cleanly; the same command goes on from there. For several "+
			"machines see dpt-coord.")
	cmd.Short = "Train a soft prompt locally"
	jobFlags := jobflags.Bind(cmd, s)

	o.local = true
	g := cmd.Group("Workers")
	g.Int(&cfg.Nodes, "nodes", "workers, which share the CPUs; the result does not depend on it", cli.Between(1, 1<<12)).
		Alias("workers")
	o.devices.Bind(g)
	o.http.BindDashboard(cmd.Group("Monitoring"))
	bindOutput(cmd, cfg, o, log)
	cmd.Examples = []cli.Example{
		{Text: "Everything embedded:", Command: "dpt train --task cb"},
		{Text: "ReCoRD on T5-Base, with a GPU:",
			Command: "dpt train --gpus 1 --dtype bf16 --model ~/models/t5-base --task record --data ~/superglue " +
				"--out runs/record"},
	}
	return cmd, jobFlags
}
