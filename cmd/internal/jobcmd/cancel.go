package jobcmd

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// Cancel returns the "dpt cancel" command.
func Cancel() *cli.Command {
	cmd := cli.NewCommand("dpt cancel", "[--coord ADDRESS | --out DIR] JOB",
		"Cancel a queued or running job by name or ID. Its output files are kept, and the next job starts.")
	cmd.Short = "Cancel a queued or running job"
	cmd.Examples = []cli.Example{{Command: "dpt cancel --coord trainer:7070 --insecure rte-1"}}
	return updateCommand(cmd, func(ctx context.Context, c *client.Client, name string) (string, error) {
		j, err := c.Cancel(ctx, name)
		return j.GetName() + " is " + j.GetStatus(), err
	})
}

// Next returns the "dpt next" command.
func Next() *cli.Command {
	cmd := cli.NewCommand("dpt next", "[--coord ADDRESS | --out DIR] JOB",
		"Move a queued job to the front of the queue by name or ID. The running job is not interrupted.")
	cmd.Short = "Move a job to the front of the queue"
	cmd.Examples = []cli.Example{{Command: "dpt next --coord trainer:7070 --insecure rte-1"}}
	return updateCommand(cmd, func(ctx context.Context, c *client.Client, name string) (string, error) {
		j, err := coordpb.NewJobsClient(c).Prioritize(ctx, &coordpb.PrioritizeJob{Job: name})
		return j.GetName() + " is next", err
	})
}

// Resume returns the "dpt resume" command.
func Resume() *cli.Command {
	cmd := cli.NewCommand("dpt resume", "[--coord ADDRESS | --out DIR] JOB",
		"Continue a failed or canceled job from its last committed step, or extend a job with its optimizer state "+
			"and data order. For a run without a queue, repeat its dpt train command with --resume.")
	cmd.Short = "Continue or extend a job that has ended"
	cmd.Examples = []cli.Example{{Command: "dpt resume --coord trainer:7070 --insecure --epochs 200 rte-1"}}
	var steps int64
	var epochs int
	g := cmd.Group("Training")
	g.Int64(&steps, "steps", "extend the job to `N` steps in total", cli.AtLeast(int64(1))).DefaultText("unchanged")
	g.Int(&epochs, "epochs", "extend the job to `N` epochs in total", cli.Between(1, 1<<30)).DefaultText("unchanged")
	return updateCommand(cmd, func(ctx context.Context, c *client.Client, name string) (string, error) {
		j, err := c.Resume(ctx, &coordpb.ResumeJob{Job: name, Steps: steps, Epochs: int32(epochs)})
		return fmt.Sprintf("%s resumes after step %d", j.GetName(), j.GetStep()), err
	})
}

// updateCommand makes cmd call update with the job in its argument and print the result.
func updateCommand(
	cmd *cli.Command, update func(ctx context.Context, c *client.Client, name string) (string, error),
) *cli.Command {
	var f flags.Coordinator
	cmd.MaxArgs = 1
	f.BindWithDir(cmd)
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if len(cmd.Args()) == 0 {
			return missingJob(cmd)
		}
		c, err := f.Connect(cmd)
		if err != nil {
			return err
		}
		result, err := update(ctx, c, cmd.Arg(0))
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(std.Out, result)
		return err
	}
	return cmd
}
