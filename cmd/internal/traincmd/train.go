package traincmd

import (
	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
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
		"Train an adapter for a frozen model on this machine. The defaults shown are the paper's; --recipe "+
			"adjusts them for your own data. Without --model and --data, an embedded tiny model and dataset are "+
			"used. Press Ctrl-C to stop, and rerun the command to resume. To train on several machines, use "+
			"dpt-coord.")
	cmd.Short = "Train an adapter locally"
	jobFlags := jobflags.Bind(cmd, s)

	o.local = true
	g := cmd.Group("Workers")
	g.Int(&cfg.Nodes, "nodes", "start `N` workers that share the CPUs; does not affect results", cli.Between(1, 1<<12)).
		Alias("workers")
	o.devices.Bind(g)
	flags.BindMixedNumerics(g, &cfg.AllowMixedNumerics)
	o.http.BindDashboard(cmd.Group("Monitoring"))
	bindOutput(cmd, cfg, o, log)
	cmd.Examples = []cli.Example{
		{Text: "Train on the embedded model and data:", Command: "dpt train --task cb"},
		{Text: "Train T5-Base on ReCoRD with a GPU:",
			Command: "dpt train --gpus 1 --dtype bf16 --model ~/models/t5-base --task record --data ~/superglue " +
				"--out runs/record"},
	}
	return cmd, jobFlags
}
