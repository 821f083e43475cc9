package jobcmd

import (
	"context"
	"fmt"
	"io"
	"log/slog"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/internal/format"
)

// Wait returns the "dpt wait" command.
func Wait() *cli.Command {
	var f coordFlags
	var fetch string
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt wait", "[--coord ADDRESS | --out DIR] [JOB]",
		"Waits until a job is over, by its name or id, and shows its progress on standard error. It goes on through a "+
			"change of the leader and while no coordinator answers. Ctrl-C ends the waiting, not the job.")
	cmd.Short = "Wait for a job to finish"
	cmd.MaxArgs = 1
	cmd.Notes = "Exit codes: 0 the job is finished; 1 the waiting was stopped: try again; 3 the job has failed, was " +
		"cancelled or is not there."
	cmd.Examples = []cli.Example{{Command: "dpt wait --coord trainer:7070 --insecure --fetch out rte-1"}}
	f.bindWithOut(cmd.Group("Coordinator"))
	bindFetch(cmd.Group("Coordinator"), &fetch)
	f.security.Bind(cmd.Group("Security"))
	log.Bind(cmd.Group("Logging"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.check(cmd); err != nil {
			return err
		}
		name, err := f.wantedJob(ctx, cmd)
		if err != nil {
			return err
		}
		return waitForJob(ctx, &f, name, fetch, log, std)
	}
	return cmd
}

func bindFetch(g *cli.Group, dir *string) {
	g.String(dir, "fetch", "once the job is finished, copy its files to `DIR`").DefaultText("they stay there")
}

// waitForJob shows a job until it is over, and then fetches its files if fetch names a directory.
// The error is a *cli.FinalError if the job has not finished.
func waitForJob(ctx context.Context, f *coordFlags, name, fetch string, log cli.Log, std cli.IO) error {
	a, err := f.asker()
	if err != nil {
		return err
	}
	display, logger := newDisplay(std.Err, log)
	j, err := watchJob(ctx, a, &progress.Watcher{Request: coordpb.WatchJob{Job: name}, OnProgress: display.Show}, logger)
	display.Stop()
	if err != nil {
		return fmt.Errorf("%w; the job goes on without this command", err)
	}
	if j.Status != string(fsm.Finished) {
		if j.Reason != "" {
			return cli.Final(fmt.Errorf("job %s is %s: %s", j.Name, j.Status, j.Reason))
		}
		return cli.Final(fmt.Errorf("job %s is %s", j.Name, j.Status))
	}
	if _, err := fmt.Fprintln(cli.Printable(std.Out), describeEnd(j)); err != nil {
		return err
	}
	if fetch == "" {
		return nil
	}
	return fetchJob(ctx, f, j.Id, fetch, log, std)
}

// newDisplay is a bar on a terminal, log lines elsewhere.
func newDisplay(w io.Writer, log cli.Log) (progress.Display, *slog.Logger) {
	log = log.For(w)
	if !log.Quiet && log.ForPeople() && cli.IsTerminal(w) {
		bar := progress.NewBar(w)
		return bar, log.Logger(bar.Above())
	}
	logger := log.Logger(w)
	return &progress.Lines{Logger: logger, Awaited: true}, logger
}

// watchJob follows a job to its end, from leader to leader, and returns how it ended.
func watchJob(ctx context.Context, a *asker, w *progress.Watcher, logger *slog.Logger) (*coordpb.Job, error) {
	patient := a.withoutLimit().patient(logger)
	see := w.See
	w.OnProgress = func(u *coordpb.JobUpdate) {
		if u.Job != nil || u.Cluster != nil {
			patient.heard()
		}
		see(u)
	}
	return askUntilAvailable(ctx, patient, func(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.Job, error) {
		if err := w.Watch(ctx, coordpb.NewJobsClient(c)); err != nil {
			return nil, err
		}
		return w.Job(), nil
	})
}

// describeEnd says in a line how a job has ended.
func describeEnd(j *coordpb.Job) string {
	text := fmt.Sprintf("%s is %s: step %d of %d in %s", j.Name, j.Status, j.Step, j.TotalSteps,
		format.Duration(j.Seconds))
	if j.Best != nil {
		text += fmt.Sprintf("; best %s at step %d", progress.Score(j.Best), j.Best.Step)
	}
	if j.Reason != "" {
		text += "; " + j.Reason
	}
	return text
}
