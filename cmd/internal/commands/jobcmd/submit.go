package jobcmd

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/flags/jobflags"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// Submit returns the "dpt submit" command.
func Submit() *cli.Command {
	var f flags.Coordinator
	var name, fetch string
	var wait bool
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt submit", "--coord ADDRESS --name NAME [job flags]",
		"Submit a job to a coordinator that runs with --queue, and print the job's ID. Model and data paths must "+
			"exist on the coordinator's machine. Resubmitting the same job has no effect.")
	cmd.Short = "Submit a job to a coordinator's queue"
	cmd.Common = []string{
		"coord", "name", "wait", "fetch", "data", "text-column", "label-column", "target-column", "task", "model",
		"method", "epochs", "lr",
	}

	cmd.Examples = []cli.Example{
		{Command: "dpt submit --coord trainer:7070 --name rte-1 --task rte --data /data/superglue " +
			"--model /models/t5-large --token TOKEN"},
		{Text: "Wait for the job and download its outputs:",
			Command: "dpt submit --wait --fetch out --coord trainer:7070 --token TOKEN --name cb-1 --task cb"},
	}

	g := f.Bind(cmd)
	g.String(&name, "name", "use `NAME` for the job and its output directory", cli.NotEmpty).
		Required()
	g.Bool(&wait, "wait", "wait for the job to end, like dpt wait")
	bindFetch(g, &fetch)
	log.Bind(cmd.Group("Logging"))

	jobFlags := jobflags.Bind(cmd)
	jobFlags.InspectRemote = f.Inspect(cmd)
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		resolved, err := jobFlags.Resolve(ctx, log.Logger(std.Err), std.Err)
		if err != nil {
			return err
		}
		s := resolved.Settings

		c, err := f.Connect(cmd, client.Config{})
		if err != nil {
			return err
		}
		if err := jobflags.Absolute(ctx, &s, cli.DefaultLog().Logger(std.Err)); err != nil {
			return err
		}

		j, err := c.Submit(ctx, name, s)
		if err != nil {
			return err
		}
		if j.Status == coordpb.StatusCancelled || j.Status == coordpb.StatusFailed {
			log.Logger(std.Err).Warn("the job has already ended; continue it with dpt resume, or use another name",
				"job", j.Name, "status", j.Status)
		}

		_, err = fmt.Fprintln(std.Out, j.Id)
		if err != nil {
			return err
		}
		if !wait && fetch == "" {
			return nil
		}
		return waitForJob(ctx, &f, j.Id, checkFinished, fetch, log, std)
	}

	return cmd
}
