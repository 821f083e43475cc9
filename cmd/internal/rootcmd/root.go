// Package rootcmd assembles the command tree of dpt.
package rootcmd

import (
	"github.com/dptune/dpt/cmd/internal/benchcmd"
	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/clustercmd"
	"github.com/dptune/dpt/cmd/internal/datacmd"
	"github.com/dptune/dpt/cmd/internal/infercmd"
	"github.com/dptune/dpt/cmd/internal/jobcmd"
	"github.com/dptune/dpt/cmd/internal/modelcmd"
	"github.com/dptune/dpt/cmd/internal/sweepcmd"
	"github.com/dptune/dpt/cmd/internal/traincmd"
	"github.com/dptune/dpt/cmd/internal/workercmd"
	"github.com/dptune/dpt/model"
)

// New returns the dpt command. A command can be run only once.
func New() *cli.Command {
	cmd := cli.NewParent("dpt", "Train, evaluate and serve adapters for a frozen model.")
	cmd.Short = "Train, evaluate and serve adapters"
	cmd.Notes = "Commands use the embedded tiny T5 unless --model is set, " +
		"and the embedded dataset unless --data is set."
	cmd.Examples = []cli.Example{
		{Command: "dpt train --task cb --out runs/cb"},
		{Command: "dpt eval runs/cb"},
	}
	cmd.Engines = model.Engines()
	cmd.Add("Training", traincmd.Train(), sweepcmd.Sweep(), sweepcmd.Report())
	cmd.Add("Inference", infercmd.Eval(), infercmd.Predict(), infercmd.Score(), infercmd.Serve())
	cmd.Add("Models and data", modelcmd.New(), modelcmd.Export(), modelcmd.Push(), datacmd.New(), infercmd.Tokenize())
	cmd.Add("Job queue", jobcmd.Submit(), jobcmd.Wait(), jobcmd.Fetch(), jobcmd.Next(), jobcmd.Cancel(),
		jobcmd.Resume())
	cmd.Add("Monitoring", jobcmd.Status(), jobcmd.Describe(), jobcmd.Logs(), jobcmd.Dashboard())
	cmd.Add("Cluster management", clustercmd.Token(), clustercmd.Coord(), clustercmd.Certs())
	cmd.Add("Troubleshooting", clustercmd.Doctor(), benchcmd.New())
	cmd.Add("Shell integration", completionCommand(), manCommand())
	return cmd
}

// programs returns the root commands of all three executables.
func programs() []*cli.Command {
	return []*cli.Command{New(), traincmd.Coordinator(), workercmd.New()}
}
