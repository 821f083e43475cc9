package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/rundir"
)

// statusSource returns the current status of the jobs that a command's arguments name.
type statusSource func(context.Context) (*rundir.Status, error)

// newStatusSource reads from --out if it is set, and from --coord otherwise.
func newStatusSource(cmd *cli.Command, f *flags.Coordinator, cfg client.Config, details bool) (statusSource, error) {
	if f.Dir != "" {
		return func(ctx context.Context) (*rundir.Status, error) { return readDir(ctx, cmd, f) }, nil
	}
	if err := f.Check(cmd); err != nil {
		return nil, err
	}

	c, err := f.Client(cfg)
	if err != nil {
		return nil, err
	}

	return func(ctx context.Context) (*rundir.Status, error) {
		list, err := c.List(ctx, details, cmd.Args()...)
		if err != nil && !cmd.Changed("coord") && len(cmd.Args()) == 0 {
			err = fmt.Errorf("%w; for another coordinator, pass --coord, and for a local run, its directory", err)
		}
		if err != nil {
			return nil, err
		}
		return rundir.FromList(list), nil
	}, nil
}

func dirReader(cmd *cli.Command, f *flags.Coordinator) rundir.Reader {
	return rundir.Reader{Dir: f.Dir, Connect: func(addrs []string) (*client.Client, error) {
		return (&flags.Coordinator{Addrs: addrs, Security: f.Security}).Connect(cmd)
	}}
}

func readDir(ctx context.Context, cmd *cli.Command, f *flags.Coordinator) (*rundir.Status, error) {
	s, err := dirReader(cmd, f).Read(ctx, cmd.Args()...)
	if errors.Is(err, rundir.ErrNoRuns) {
		err = cli.Permanent(fmt.Errorf("%w; pass the output directory of dpt train, dpt-coord or dpt sweep", err))
	}
	return s, err
}

// isOffline reports whether --out is set and no coordinator is writing to it.
func isOffline(f *flags.Coordinator) (bool, error) {
	if f.Dir == "" {
		return false, nil
	}
	addrs, err := endpoints.Announced(f.Dir)
	return addrs == nil, err
}

// selectJob returns the job named in the arguments or, with --out, the most recently started job.
func selectJob(ctx context.Context, cmd *cli.Command, f *flags.Coordinator, c *client.Client) (string, error) {
	if len(cmd.Args()) > 0 {
		return cmd.Arg(0), nil
	}
	if f.Dir == "" {
		return "", missingJob(cmd)
	}

	list, err := c.List(ctx, false)
	if err != nil {
		return "", err
	}

	j := rundir.FromList(list).Latest()
	if j == nil || j.Status == string(coordinator.Waiting) {
		return "", fmt.Errorf("--out %s: no job has started yet", f.Dir)
	}
	return j.Id, nil
}

// retryForever configures a client that waits out coordinator outages.
func retryForever(logger *slog.Logger) client.Config {
	return client.Config{RetryTimeout: client.RetryForever, Logger: logger}
}

func missingJob(cmd *cli.Command) error { return cmd.Usagef("no job given; pass a job name or ID") }
