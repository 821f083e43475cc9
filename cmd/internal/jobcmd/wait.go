package jobcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/format"
)

// Wait returns the "dpt wait" command.
func Wait() *cli.Command {
	var f flags.Coordinator
	var fetch string
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt wait", "[RUN_DIR | --coord ADDRESS] [JOB]",
		"Wait for a job to end and show its progress on standard error. The command survives leader changes and "+
			"coordinator outages. Interrupting it does not cancel the job.")
	cmd.Short = "Wait for a job to finish"
	cmd.AcceptRunDir()
	cmd.Common = []string{"coord", "out", "fetch", "token", "secret-file"}
	cmd.MaxArgs = 1
	cmd.Notes = "The exit code is 0 if the job finished, 1 if the wait was interrupted, and 3 if the job failed, " +
		"was canceled or does not exist."
	cmd.Examples = []cli.Example{{Command: "dpt wait --coord trainer:7070 --token TOKEN --fetch out rte-1"}}
	f.BindWithDir(cmd)
	g := cmd.Group("Coordinator")
	bindFetch(g, &fetch)
	g.Duration(&f.WaitTimeout, "wait-timeout", "give up after this long without a coordinator",
		cli.AtLeast(time.Duration(0))).DefaultText("no limit")
	log.Bind(cmd.Group("Logging"))

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		offline, err := isOffline(ctx, cmd, &f)
		if err != nil {
			return err
		}
		if offline && fetch == "" {
			return waitForFiles(ctx, cmd, &f, log, std)
		}

		c, err := f.Connect(cmd)
		if err != nil {
			return err
		}

		name, err := selectJob(ctx, cmd, c, f.Dir != "")
		if err != nil {
			return err
		}
		return waitForJob(ctx, &f, name, fetch, log, std)
	}

	return cmd
}

func bindFetch(g *cli.Group, dir *string) {
	g.String(dir, "fetch", "download the finished job's files to `DIR`").DefaultText("none")
}

// waitForJob shows a job's progress until it ends, then downloads its files if fetch is set. A
// failed or canceled job is a permanent error.
func waitForJob(ctx context.Context, f *flags.Coordinator, name, fetch string, log cli.Log, std cli.IO) error {
	display, logger := newDisplay(std.Err, log)
	c, err := f.Client(retryOutages(f, logger))
	if err != nil {
		return err
	}

	loggedNotices := false
	show := func(u *coordpb.JobUpdate) {
		if notices := u.Job.GetNotices(); len(notices) > 0 && !loggedNotices {
			loggedNotices = true
			for _, notice := range job.ParseNotices(notices) {
				notice.Log(ctx, logger)
			}
		}
		display.Show(u)
	}

	j, err := c.Watch(ctx, &coordpb.WatchJob{Job: name, WillFetch: fetch != ""}, show)
	display.Stop()
	if err != nil {
		return fmt.Errorf("%w; the job is not affected", err)
	}
	if err := reportEnd(std.Out, j); err != nil || fetch == "" {
		return err
	}

	return fetchJob(ctx, f, j.Id, fetch, log, std)
}

// waitForFiles is like waitForJob, but reads the files in f.Dir. f.WaitTimeout limits the time
// without a new step, which is the only sign of a coordinator.
func waitForFiles(ctx context.Context, cmd *cli.Command, f *flags.Coordinator, log cli.Log, std cli.IO) error {
	var j *coordpb.Job
	var steppedAt time.Time
	display, _ := newDisplay(std.Err, log)
	err := followFiles(ctx, cmd, f.Dir, true, std.Err, func(latest *coordpb.Job) error {
		if j == nil || latest.GetStep() != j.Step || latest.GetStatus() != j.Status {
			steppedAt = time.Now()
		} else if f.WaitTimeout > 0 && time.Since(steppedAt) >= f.WaitTimeout {
			return fmt.Errorf("no connection to the coordinator, and no new step in %s for %v; the job is not affected",
				f.Dir, f.WaitTimeout)
		}

		j = latest
		if j.GetStatus() == string(coordinator.Running) {
			display.Show(&coordpb.JobUpdate{Job: j})
		}
		return nil
	})
	display.Stop()
	if err != nil {
		return err
	}

	if j == nil || j.Status == outputs.Stopped || j.Status == string(coordinator.Waiting) {
		return fmt.Errorf("--out %s: no coordinator is running; rerun the training command to resume", f.Dir)
	}
	return reportEnd(std.Out, j)
}

// reportEnd prints the outcome of a finished job. For any other, it returns a permanent error.
func reportEnd(w io.Writer, j *coordpb.Job) error {
	switch {
	case j.Status == string(coordinator.Finished):
		lines := append([]string{describeEnd(j)}, describeBudget(j)...)
		_, err := fmt.Fprintln(cli.Printable(w), cli.Fit(w, strings.Join(lines, "\n")))
		return err
	case j.Reason != "":
		return cli.Permanent(fmt.Errorf("job %s is %s: %s", j.Name, j.Status, j.Reason))
	}
	return cli.Permanent(fmt.Errorf("job %s is %s", j.Name, j.Status))
}

// newDisplay returns a progress bar on a terminal and a logging display otherwise.
func newDisplay(w io.Writer, log cli.Log) (progress.Display, *slog.Logger) {
	log = log.For(w)
	if !log.Quiet && log.HumanReadable() && cli.IsTerminal(w) {
		bar := progress.NewBar(w)
		return bar, log.Logger(bar.Above())
	}
	logger := log.Logger(w)
	return &progress.Lines{Logger: logger, LogWaits: true}, logger
}

// describeEnd summarizes a job's outcome in one line.
func describeEnd(j *coordpb.Job) string {
	text := fmt.Sprintf("%s is %s: %s in %s", j.Name, j.Status, jobview.Position(j, j.Step), format.Duration(j.Seconds))
	if j.Best != nil {
		text += "; best " + jobview.Best(j)
		if baselines := jobview.Baselines(j); baselines != "" {
			text += " (" + baselines + ")"
		}
	}

	if j.Reason != "" {
		text += "; " + j.Reason
	}
	return text
}

// describeBudget tells how much of the data a finished job has read, and whether it should train
// longer.
func describeBudget(j *coordpb.Job) (lines []string) {
	var spec job.Spec
	if json.Unmarshal(j.Spec, &spec) != nil { // A run in a sweep's table has no spec.
		return nil
	}

	if text := jobview.ShareRead(spec, ids.Step(j.Step)); text != "" {
		lines = append(lines, text)
	}

	couldImprove := j.Best.GetStep() == j.Step && j.Best.GetScore() < jobview.PerfectScore
	if couldImprove && spec.PeriodicEvaluations() > 1 && !spec.OnlyFitsHead() {
		const advice = "The last evaluation was the best. To train longer, pass the job to dpt resume with --steps %d."
		lines = append(lines, fmt.Sprintf(advice, 2*j.Step))
	}
	return lines
}
