package jobcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/status/jobview"
	"github.com/dptune/dpt/cmd/internal/status/progress"
	"github.com/dptune/dpt/cmd/internal/status/rundir"
	"github.com/dptune/dpt/cmd/internal/status/summary"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/awake"
	"github.com/dptune/dpt/internal/fault"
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
	cmd.AcceptRunDir(holdsRuns)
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

		name, err := awaitJob(ctx, cmd, &f, f.Dir != "", log.Logger(std.Err))
		if err != nil {
			return err
		}
		if err := checkBeforeWaiting(ctx, cmd, &f); err != nil {
			return err
		}
		return waitForJob(ctx, &f, name, checkLastRequest, fetch, log, std)
	}

	return cmd
}

func bindFetch(g *cli.Group, dir *string) {
	g.String(dir, "fetch", "download the finished job's files to `DIR`").DefaultText("none")
}

// waitForJob shows a job's progress until it ends, then downloads its files if fetch is set. check
// decides whether the ended job counts as a success.
func waitForJob(
	ctx context.Context, f *flags.Coordinator, name string, check func(*coordpb.Job) error, fetch string,
	log cli.Log, std cli.IO,
) error {
	display, _, logger := progress.NewDisplay(std.Err, log, true)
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
	if err := check(j); err != nil {
		return err
	}
	if fetch != "" {
		if err := fetchJob(ctx, f, j.Id, fetch, log, std); err != nil {
			return err
		}
	}

	var outcome *outputs.Outcome
	if len(j.Outcome) > 0 {
		if err := json.Unmarshal(j.Outcome, &outcome); err != nil {
			return fmt.Errorf("decode the outcome of job %s: %w", j.Name, err)
		}
	}
	return reportEnd(std.Out, j, outcome, fetch, log)
}

// waitForFiles is like waitForJob, but reads the files in f.Dir. f.WaitTimeout limits the time
// without a new step, which is the only sign of a coordinator.
func waitForFiles(ctx context.Context, cmd *cli.Command, f *flags.Coordinator, log cli.Log, std cli.IO) error {
	var j *coordpb.Job
	var stalled awake.Wait
	defer stalled.End()
	display, _, _ := progress.NewDisplay(std.Err, log, true)
	err := followFiles(ctx, cmd, f.Dir, true, std.Err, func(latest *coordpb.Job) error {
		if j == nil || latest.GetStep() != j.Step || latest.GetStatus() != j.Status {
			stalled.End()
		}
		if stalled.Lasts(true, f.WaitTimeout) {
			return fmt.Errorf("no connection to the coordinator, and no new step in %s for %v; the job is not affected",
				f.Dir, f.WaitTimeout)
		}

		j = latest
		if j.GetStatus() == coordpb.StatusRunning {
			display.Show(&coordpb.JobUpdate{Job: j})
		}
		return nil
	})
	display.Stop()
	if err != nil {
		return err
	}

	if j == nil || j.Status == outputs.Stopped || j.Status == coordpb.StatusQueued {
		return fmt.Errorf("--out %s: no coordinator is running; rerun the training command to resume", f.Dir)
	}
	if err := checkLastRequest(j); err != nil {
		return err
	}

	dir := rundir.Reader{Dir: f.Dir}.JobDir(j.Name)
	outcome, _ := outputs.ReadOutcome(dir) // Without it, only the status is printed.
	return reportEnd(std.Out, j, outcome, dir, log)
}

// reportEnd prints the status of a finished job, and its summary unless outcome is nil. dir holds
// the job's files, or is empty.
func reportEnd(w io.Writer, j *coordpb.Job, outcome *outputs.Outcome, dir string, log cli.Log) error {
	if outcome == nil || !log.JSON() {
		if _, err := fmt.Fprintln(cli.Printable(w), cli.Fit(w, describeEnd(j))); err != nil || outcome == nil {
			return err
		}
	}
	report := summary.Report{Outcome: *outcome, Dir: dir}
	return report.Write(w, log.JSON())
}

// checkLastRequest is like checkFinished, but also fails for a job that could not be extended. A
// script would otherwise take the earlier result for the one that it asked for.
func checkLastRequest(j *coordpb.Job) error {
	if j.ExtensionRefused {
		return fault.Permanent(fmt.Errorf("job %s is %s: %s", j.Name, j.Status, j.Reason))
	}
	return checkFinished(j)
}

// checkFinished returns a permanent error for a job that has failed or was canceled.
func checkFinished(j *coordpb.Job) error {
	switch {
	case j.Status == coordpb.StatusFinished:
		return nil
	case j.Reason != "":
		return fault.Permanent(fmt.Errorf("job %s is %s: %s", j.Name, j.Status, j.Reason))
	}
	return fault.Permanent(fmt.Errorf("job %s is %s", j.Name, j.Status))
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
