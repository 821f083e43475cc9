package sweepcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"sync"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags/models"
	"github.com/dptune/dpt/cmd/internal/flags/security"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/worker/launch"
)

// startLocalQueue runs a coordinator with local workers until stop is called, and points f at it.
// If the coordinator fails, it calls abort.
func (f *sweepFlags) startLocalQueue(
	ctx context.Context, abort context.CancelCauseFunc, logger *slog.Logger, stderr io.Writer,
) (stop func(), err error) {
	f.Credentials, err = security.NewJobSecret()
	if err != nil {
		return nil, err
	}
	secure, err := f.Credentials.Open(logger)
	if err != nil {
		return nil, err
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listen for workers: %w", err)
	}

	f.Addrs = []string{listener.Addr().String()}
	if !logger.Enabled(ctx, slog.LevelDebug) { // The coordinator is too verbose for many short jobs.
		logger = cli.WarningsOnly(logger)
	}

	sweeping, muteWorkers := context.WithCancel(ctx)
	cfg := launch.Config{
		Config: coordinator.Config{
			Queue: true, Nodes: f.nodes, Listener: listener, CommitWindow: coordinator.MaxCommitWindow,
			Out: filepath.Join(f.out, sweep.RunsDir), StateDir: filepath.Join(f.out, "state"),
			Credentials: secure.ServerCredentials("workers"), WorkerAdvice: localworkers.Advice,
			Version: cli.Version(), Logger: logger.With("from", "coordinator"),
			FindModel: func(ctx context.Context, model string) (string, error) {
				return models.Find(ctx, model, logger, stderr)
			},
		},
		RunWorker: localworkers.Runner(sweeping, f.nodes, &f.devices, f.Credentials, f.log, stderr),
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() {
		_, err := launch.Run(ctx, cfg)
		if errors.Is(err, coordinator.ErrFormat) {
			err = fault.Permanent(err)
		}
		if err != nil {
			abort(err)
		}
	})

	return func() {
		muteWorkers()
		cancel()
		running.Wait()
	}, nil
}

// queue adapts a coordinator client to sweep.Jobs.
type queue struct{ client *client.Client }

func (q queue) Submit(ctx context.Context, name string, s job.Settings) error {
	_, err := q.client.Submit(ctx, name, s)
	return err
}

func (q queue) List(ctx context.Context, names []string) ([]*coordpb.Job, error) {
	list, err := coordpb.NewJobsClient(q.client).List(ctx, &coordpb.ListJobs{Evaluations: true, Names: names})
	return list.GetJobs(), err
}
