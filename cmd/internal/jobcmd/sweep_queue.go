package jobcmd

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/tlsconf"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/sweep"
)

// queue is the queue of the coordinator that --coord names. Without one it starts a coordinator
// with local workers, which runs until stop; if that fails, it calls abort.
func (f *sweepFlags) queue(
	ctx context.Context, abort context.CancelCauseFunc, logger *slog.Logger, std cli.IO,
) (q *remoteQueue, stop func(), err error) {
	if len(f.coord) > 0 {
		a, err := f.asker()
		if err != nil {
			return nil, nil, err
		}
		return newRemoteQueue(a, logger), func() {}, nil
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, fmt.Errorf("listen for workers: %w", err)
	}
	jobsLogger := logger.With("from", "coordinator")
	if !logger.Enabled(ctx, slog.LevelDebug) {
		jobsLogger = slog.New(warningsOnly{logger.Handler()}).With("from", "coordinator")
	}
	cfg := coordinator.Config{
		Queue: true, Nodes: f.nodes, MinNodes: 1, Listener: listener,
		Out: filepath.Join(f.out, sweep.RunsDir), StateDir: filepath.Join(f.out, "state"),
		CommitEvery: 1, CommitWindow: 1,
		HeartbeatTimeout: coordinator.DefaultHeartbeatTimeout, StepTimeout: coordinator.DefaultStepTimeout,
		Version: cli.Version(), Logger: jobsLogger,
	}
	runCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if _, err := coordinator.Run(runCtx, cfg); err != nil {
			abort(err)
		}
	}()
	addr := listener.Addr().String()
	workers := localworkers.Start(runCtx, abort, f.nodes, &f.devices, addr, &tlsconf.Flags{}, f.log, std.Err)
	stop = func() {
		workers.Stop()
		cancel()
		<-ended
	}
	a := &asker{addrs: []string{addr}, creds: insecure.NewCredentials(), limit: askTimeout}
	return newRemoteQueue(a, logger), stop, nil
}

// warningsOnly passes on warnings and errors. A coordinator logs too much about each of many short
// jobs.
type warningsOnly struct{ slog.Handler }

func (w warningsOnly) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= slog.LevelWarn && w.Handler.Enabled(ctx, l)
}
func (w warningsOnly) WithAttrs(as []slog.Attr) slog.Handler {
	return warningsOnly{w.Handler.WithAttrs(as)}
}
func (w warningsOnly) WithGroup(name string) slog.Handler {
	return warningsOnly{w.Handler.WithGroup(name)}
}

// remoteQueue is a coordinator's queue over gRPC. It waits while the coordinator is unavailable.
type remoteQueue struct{ patience }

func newRemoteQueue(a *asker, logger *slog.Logger) *remoteQueue {
	return &remoteQueue{patience{asker: a, notify: func(why error) {
		logger.Warn("no coordinator; trying again until it is there", "reason", why)
	}}}
}

// Submit implements sweep.Jobs.
func (q *remoteQueue) Submit(ctx context.Context, name string, s job.Settings) error {
	request, err := s.Request()
	if err != nil {
		return err
	}
	_, err = askUntilAvailable(ctx, &q.patience, submission(name, request))
	return err
}

// List implements sweep.Jobs.
func (q *remoteQueue) List(ctx context.Context, names []string) ([]*coordpb.Job, error) {
	listJobs := func(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.JobList, error) {
		return coordpb.NewJobsClient(c).List(ctx, &coordpb.ListJobs{Evaluations: true, Names: names})
	}
	list, err := askUntilAvailable(ctx, &q.patience, listJobs)
	if err != nil {
		return nil, err
	}
	return list.Jobs, nil
}
