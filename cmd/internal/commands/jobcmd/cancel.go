package jobcmd

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/commands/traincmd"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/flags/security"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// Cancel returns the "dpt cancel" command.
func Cancel() *cli.Command {
	cmd := cli.NewCommand("dpt cancel", "[--coord ADDRESS | --out DIR] [JOB]",
		"Cancel a queued or running job by name or ID. Its output files are kept, and the next job starts.")
	cmd.Short = "Cancel a queued or running job"
	cmd.Examples = []cli.Example{{Command: "dpt cancel --coord trainer:7070 --token TOKEN rte-1"}}
	return updateCommand(cmd, func(ctx context.Context, c *client.Client, name string) (string, error) {
		j, err := c.Cancel(ctx, name)
		return j.GetName() + " is " + j.GetStatus(), err
	})
}

// Next returns the "dpt next" command.
func Next() *cli.Command {
	cmd := cli.NewCommand("dpt next", "[--coord ADDRESS | --out DIR] [JOB]",
		"Move a queued job to the front of the queue by name or ID. The running job is not interrupted.")
	cmd.Short = "Move a job to the front of the queue"
	cmd.Examples = []cli.Example{{Command: "dpt next --coord trainer:7070 --token TOKEN rte-1"}}
	return updateCommand(cmd, func(ctx context.Context, c *client.Client, name string) (string, error) {
		j, err := coordpb.NewJobsClient(c).Prioritize(ctx, &coordpb.PrioritizeJob{Job: name})
		return j.GetName() + " is next", err
	})
}

// Resume returns the "dpt resume" command.
func Resume() *cli.Command {
	cmd := cli.NewCommand("dpt resume", "RUN_DIR | [--coord ADDRESS | --out DIR] [JOB]",
		"Continue a stopped, failed or canceled job from its last committed step, or extend a job with its optimizer "+
			"state and data order. RUN_DIR is the output directory of dpt train or dpt-coord, whose flags "+
			"apply again; with replicas, resume each one. JOB is a name or ID in a queue.")
	cmd.Notes = "With RUN_DIR, any credential flag replaces all of the run's own."
	cmd.Common = []string{"steps", "epochs", "threads", "allow-mixed-numerics", "coord", "out", "token", "secret-file"}
	cmd.Short = "Continue or extend a job that has ended"
	cmd.Examples = []cli.Example{
		{Command: "dpt resume --epochs 200 runs/cb"},
		{Command: "dpt resume --coord trainer:7070 --token TOKEN rte-1"},
	}
	var r traincmd.ResumeOptions
	g := cmd.Group("Training")
	g.Int64(&r.Steps, "steps", "extend the job to `N` steps in total", cli.AtLeast(int64(1))).DefaultText("unchanged")
	g.Int(&r.Epochs, "epochs", "extend the job to `N` epochs in total", cli.Between(1, 1<<30)).DefaultText("unchanged")
	g.Int(&r.Threads, "threads", "use `N` CPU threads per local worker; does not affect results", cli.AtLeast(0)).
		DefaultText("unchanged")
	flags.BindMixedNumerics(g, &r.AllowMixedNumerics)

	resumeQueued := updateCommand(cmd, func(ctx context.Context, c *client.Client, name string) (string, error) {
		j, err := c.Resume(ctx, &coordpb.ResumeJob{Job: name, Steps: r.Steps, Epochs: int32(r.Epochs)})
		return fmt.Sprintf("%s resumes after step %d", j.GetName(), j.GetStep()), err
	}).Run

	new(security.Flags).BindRoleless(cmd.Group("Security")) // GivenArgs passes it to the coordinator.

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		dir := cmp.Or(cmd.Values()["out"], cmd.Arg(0))
		r.Credentials = cmd.GivenArgs(security.Names...)
		switch {
		case cmd.Changed("out") && isRun(dir) && cmd.Arg(0) != "":
			return cmd.Usagef("--out %s is a single run; pass either that or %s", dir, cmd.Arg(0))
		case dir != "" && isRun(dir) && !cmd.Changed("coord"):
			return traincmd.ResumeRun(ctx, dir, r, std)
		case strings.ContainsRune(cmd.Arg(0), filepath.Separator): // No job has such a name.
			if err := cmd.Refuse("on a run directory; pass the name of a job", "coord", "out"); err != nil {
				return err
			}
			return traincmd.ResumeRun(ctx, cmd.Arg(0), r, std)
		case r.AllowMixedNumerics:
			return cmd.Usagef("--allow-mixed-numerics applies only to RUN_DIR; for a queue, pass it to dpt-coord")
		}
		if err := cmd.Refuse("on a queue's job; pass it to dpt-coord", "threads", "tls-roleless"); err != nil {
			return err
		}
		return resumeQueued(ctx, std)
	}

	return cmd
}

// updateCommand makes cmd call update with the job in its argument and print the result.
func updateCommand(
	cmd *cli.Command, update func(ctx context.Context, c *client.Client, name string) (string, error),
) *cli.Command {
	var f flags.Coordinator
	cmd.MaxArgs = 1
	f.BindWithDir(cmd)
	return f.Print(cmd, func(ctx context.Context, c *client.Client) (string, error) {
		name, err := selectJob(ctx, cmd, c, false)
		if err != nil {
			return "", err
		}
		result, err := update(ctx, c, name)
		return result + "\n", err
	})
}
