package jobcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/status/rundir"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/sleep"
)

// statusSource returns the current status of the jobs that a command's arguments name.
type statusSource func(context.Context) (*rundir.Status, error)

// newStatusSource reads from --out if it is set, and from --coord otherwise.
func newStatusSource(cmd *cli.Command, f *flags.Coordinator, cfg client.Config, details bool) (statusSource, error) {
	if f.Dir != "" {
		return func(ctx context.Context) (*rundir.Status, error) { return readDir(ctx, cmd, dirReader(cmd, f)) }, nil
	}
	c, err := f.Connect(cmd, cfg)
	if err != nil {
		return nil, err
	}

	return func(ctx context.Context) (*rundir.Status, error) {
		list, err := c.List(ctx, details, cmd.Args()...)
		if err != nil && !cmd.Changed("coord") {
			err = fmt.Errorf("%w; for another coordinator, pass --coord and --token, or a run directory", err)
		}
		if err != nil {
			return nil, err
		}
		return rundir.FromList(list), nil
	}, nil
}

func dirReader(cmd *cli.Command, f *flags.Coordinator) rundir.Reader {
	return rundir.Reader{Dir: f.Dir, Connect: func(dir string, addrs []string) (*client.Client, error) {
		announced := *f
		announced.Dir = dir
		announced.Addrs = addrs
		if err := announced.SelectCredentials(cmd); err != nil {
			return nil, err
		}
		return announced.Client(client.Config{Timeout: 5 * time.Second})
	}}
}

func readDir(ctx context.Context, cmd *cli.Command, r rundir.Reader) (*rundir.Status, error) {
	s, err := r.Read(ctx, cmd.Args()...)
	if errors.Is(err, rundir.ErrNoRuns) {
		err = fault.Permanent(fmt.Errorf("%w; pass the output directory of dpt train, dpt-coord or dpt sweep", err))
	}
	return s, err
}

// isOffline reports whether --out is set and has no coordinator that responds.
func isOffline(ctx context.Context, cmd *cli.Command, f *flags.Coordinator) (bool, error) {
	if f.Dir == "" {
		return false, nil
	}
	list, err := dirReader(cmd, f).QueryCoordinator(ctx, f.Dir)
	return list == nil, err
}

// followFiles calls show with the latest job in dir. If follow is set, it repeats that while an
// unreachable coordinator works on the job.
func followFiles(
	ctx context.Context, cmd *cli.Command, dir string, follow bool, stderr io.Writer, show func(*coordpb.Job) error,
) error {
	for first := true; ; first = false {
		// A coordinator that is starting may yet resume or replace the job that the files describe.
		outdated := isRun(dir) && endpoints.AnnouncedSince(dir, "job.json")
		s, err := readDir(ctx, cmd, rundir.Reader{Dir: dir})
		if err != nil {
			return err
		}
		if first && s.Stale != "" {
			fmt.Fprintln(stderr, s.Stale)
		}

		j := s.Latest()
		pending := outdated || j.GetStatus() == coordpb.StatusRunning || j.GetStatus() == coordpb.StatusQueued
		if err := show(j); err != nil || !follow || !pending || s.Stale == "" {
			return err
		}

		if err := sleep.For(ctx, refreshInterval); err != nil {
			return err
		}
	}
}

// isRun reports whether dir is the output directory of a single job, and not that of a queue's job.
// A malformed job.json counts, so that the command reports it instead of looking for a queue.
func isRun(dir string) bool {
	f, err := outputs.ReadJobFile(dir)
	return fault.IsPermanent(err) || f != nil && f.Request != nil
}

// holdsRuns reports whether dir is the output directory of a job, a sweep or a queue, or the parent
// of runs. The files of a queue's job do not count, because they are often in a directory with the
// job's name, and the coordinator knows more about that job.
func holdsRuns(dir string) bool {
	if isRun(dir) {
		return true
	}
	return slices.ContainsFunc([]string{sweep.PlanFile, "*/job.json"}, func(pattern string) bool {
		matches, _ := fs.Glob(os.DirFS(dir), pattern) // The patterns are valid.
		return len(matches) > 0
	})
}

// selectJob returns the job named in the arguments, or else the only one. If latest is set, it
// chooses the most recently started of several.
func selectJob(ctx context.Context, cmd *cli.Command, c *client.Client, latest bool) (string, error) {
	if len(cmd.Args()) > 0 {
		return cmd.Arg(0), nil
	}

	list, err := c.List(ctx, false)
	if err != nil {
		return "", err
	}
	j, err := defaultJob(cmd, rundir.FromList(list), latest)
	return j.GetName(), err
}

// defaultJob is like selectJob for jobs that have been listed.
func defaultJob(cmd *cli.Command, s *rundir.Status, latest bool) (*coordpb.Job, error) {
	switch {
	case len(s.Jobs) == 0:
		return nil, errors.New("no job has started yet")
	case len(s.Jobs) > 1 && !latest:
		return nil, cmd.Usagef("no job given, and there are %d; pass a name from dpt status", len(s.Jobs))
	}
	return s.Latest(), nil
}

// awaitJob is like selectJob, but waits for the coordinator.
func awaitJob(
	ctx context.Context, cmd *cli.Command, f *flags.Coordinator, latest bool, logger *slog.Logger,
) (string, error) {
	c, err := f.Connect(cmd, retryOutages(f, logger))
	if err != nil {
		return "", err
	}
	return selectJob(ctx, cmd, c, latest)
}

// checkBeforeWaiting returns an error if a command is about to wait for a coordinator that the user
// has not named, and that does not answer. Its argument is then probably a mistyped run directory,
// and the wait would never end. f must already be checked.
func checkBeforeWaiting(ctx context.Context, cmd *cli.Command, f *flags.Coordinator) error {
	if len(cmd.Args()) == 0 || f.Dir != "" || cmd.Changed("coord") || cmd.Changed("wait-timeout") {
		return nil
	}
	c, err := f.Client(client.Config{})
	if err != nil {
		return err
	}

	const withDetails = false
	if _, err := c.List(ctx, withDetails); client.IsUnavailable(err) {
		return fmt.Errorf("%s is not a run directory, and no coordinator answers: %w; correct the name, or pass "+
			"--coord to wait for a coordinator", cmd.Arg(0), err)
	}
	return nil // The command's own request reports any other error.
}

// retryOutages configures a client that waits out coordinator outages, up to f.WaitTimeout.
func retryOutages(f *flags.Coordinator, logger *slog.Logger) client.Config {
	return client.Config{RetryTimeout: cmp.Or(f.WaitTimeout, client.RetryForever), Logger: logger}
}
