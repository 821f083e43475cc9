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
	cmd := cli.NewParent("dpt",
		"Train a text classifier, a text generator or a chat model from a CSV, JSON or Parquet file, and serve it. "+
			"dpt adapts a frozen Hugging Face model with Decomposed Prompt Tuning (DPT), LoRA or a linear head, on "+
			"one machine or on a fault-tolerant cluster.")
	cmd.Short = "Train, evaluate and serve adapters"
	cmd.Notes = "Commands use the embedded tiny T5 unless --model is set, " +
		"and the embedded dataset unless --data is set."
	cmd.Examples = []cli.Example{
		{Command: "dpt train --data train.csv --text-column text --label-column category --out runs/support"},
		{Command: `dpt predict runs/support "Where is my card?"`},
	}
	cmd.Common = []string{
		"train", "resume", "sweep", "eval", "predict", "serve", "export", "push", "data", "model",
		"status", "logs", "dashboard", "token", "submit", "wait", "fetch", "cancel", "doctor",
	}
	cmd.Hint("merge", "use dpt export RUN --format merged")
	cmd.Hint("chat", "use dpt predict RUN, or dpt serve RUN and an OpenAI client")
	cmd.Engines = model.Engines()
	cmd.Add("Training", traincmd.Train(), jobcmd.Resume(), sweepcmd.Sweep(), sweepcmd.Report())
	cmd.Add("Inference", infercmd.Eval(), infercmd.Predict(), infercmd.Score(), infercmd.Serve())
	cmd.Add("Models and data", modelcmd.Export(), modelcmd.Push(), modelcmd.New(), datacmd.New(), infercmd.Tokenize())
	cmd.Add("Monitoring", jobcmd.Status(), jobcmd.Describe(), jobcmd.Logs(), jobcmd.Dashboard(), benchcmd.New())
	cmd.Add("Clusters (see also dpt-coord and dpt-worker)", clustercmd.Token(), jobcmd.Submit(), jobcmd.Wait(),
		jobcmd.Fetch(), jobcmd.Next(), jobcmd.Cancel(), clustercmd.Doctor(), clustercmd.Coord(), clustercmd.Certs())
	cmd.Add("Shell integration", completionCommand(), manCommand())

	return cmd
}

// programs returns the root commands of all three executables.
func programs() []*cli.Command {
	return []*cli.Command{New(), traincmd.Coordinator(), workercmd.New()}
}
