package jobcmd

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/coordinator/job"
)

// Submit returns the "dpt submit" command.
func Submit() *cli.Command {
	var f flags.Coordinator
	var name, fetch string
	var wait bool
	log := cli.DefaultLog()
	s := job.DefaultSettings()
	cmd := cli.NewCommand("dpt submit", "--coord ADDRESS --name NAME [flags of a job]",
		"Puts a job at the end of the queue of a coordinator that was started with --serve, and prints its id. The "+
			"coordinator reads the model and the data, so their paths are those on its machine. Submitting the same "+
			"job again does not queue it twice.")
	cmd.Short = "Submit a job to a coordinator's queue"
	cmd.Examples = []cli.Example{
		{Command: "dpt submit --coord trainer:7070 --name rte-1 --task rte --data /data/superglue " +
			"--model /models/t5-large --insecure"},
		{Text: "Wait for its end, and get the prompt:",
			Command: "dpt submit --wait --fetch out --coord trainer:7070 --insecure --name cb-1 --task cb"},
	}
	g := f.Bind(cmd)
	g.String(&name, "name", "`NAME` of the job, and of its directory in the coordinator's --out", cli.NotEmpty).
		Required()
	g.Bool(&wait, "wait", "wait until the job is over, as dpt wait does")
	bindFetch(g, &fetch)
	log.Bind(cmd.Group("Logging"))
	jobFlags := jobflags.Bind(cmd, &s)
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := jobFlags.Check(); err != nil {
			return err
		}
		c, err := f.Connect(cmd)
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
		if _, err = fmt.Fprintln(std.Out, j.Id); err != nil || !wait && fetch == "" {
			return err
		}
		return waitForJob(ctx, &f, j.Id, fetch, log, std)
	}
	return cmd
}
