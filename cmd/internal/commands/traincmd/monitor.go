package traincmd

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"sync"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags/models"
	"github.com/dptune/dpt/cmd/internal/status/progress"
	"github.com/dptune/dpt/cmd/internal/web/dashboard"
	"github.com/dptune/dpt/cmd/internal/web/metrics/replicametrics"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/outputs"
)

// monitor makes the coordinator show its progress on display and on the HTTP port, and print the
// join command to w. Call stop after the coordinator has returned.
func (o *options) monitor(
	ctx context.Context, cfg *coordinator.Config, secure *auth.Transport, display progress.Display, log cli.Log,
	w io.Writer,
) (stop func(), err error) {
	port, err := o.http.Open("dpt-coord", secure, o.credentials.Mode(), cfg.Logger)
	if err != nil {
		return nil, err
	}

	page := dashboard.Dashboard{Name: models.RunName(cfg.Out)}
	if port != nil {
		replica := replicametrics.NewCoordinator(cfg.Out)
		port.Register(replica)
		port.AddCheck("replica", replica.Ready)
		port.SetLiveness(replica.Alive)
		cfg.Observer = replica.Observer()
		page.Register(port.Handle)
		cfg.Logger.Info("watch in a browser", "address", port.URL(""))
	}

	if lines, ok := display.(*progress.Lines); ok {
		lines.Previous = previousJobs(cfg)
	}

	// The join command follows the description of the job.
	described := make(chan struct{})
	markDescribed := sync.OnceFunc(func() { close(described) })
	watcher := &client.Watcher{Request: coordpb.WatchJob{IntervalMs: 100}, OnUpdate: func(u *coordpb.JobUpdate) {
		display.Show(u)
		if cfg.Queue || len(u.Job.GetSpec()) > 0 {
			markDescribed()
		}
	}}

	var running sync.WaitGroup
	joinCtx, stopJoin := context.WithCancel(ctx)
	cfg.Connected = func(conn grpc.ClientConnInterface) {
		jobs := coordpb.NewJobsClient(conn)
		page.Watch(jobs)
		if port != nil {
			page.WatchReplicas(coordpb.NewReplicasClient(conn))
		}
		running.Go(func() {
			defer display.Stop()
			watcher.Follow(context.WithoutCancel(ctx), jobs)
		})
		running.Go(func() {
			select {
			case <-described:
				o.announce(joinCtx, coordpb.NewTokensClient(conn), cfg, log, w)
			case <-joinCtx.Done():
			}
		})
	}

	return func() {
		stopJoin()
		running.Wait()
		port.Close()
	}, nil
}

// newDisplay sets cfg.Logger, and returns a progress bar on a terminal and a logging display
// otherwise. With a bar, it redirects std.Err so that all other output appears above the bar.
func newDisplay(std *cli.IO, log cli.Log, cfg *coordinator.Config) progress.Display {
	if cfg.Queue {
		cfg.Logger = log.Logger(std.Err)
		return &progress.Lines{Logger: cfg.Logger}
	}
	var display progress.Display
	display, std.Err, cfg.Logger = progress.NewDisplay(std.Err, log, false)
	return display
}

// previousJobs returns the jobs in the output directory that this process may resume. It ignores
// unreadable outputs, which the coordinator reports.
func previousJobs(cfg *coordinator.Config) (jobs []*coordpb.Job) {
	dirs := []string{cfg.Out}
	if cfg.Queue {
		entries, _ := os.ReadDir(cfg.Out)
		for _, e := range entries {
			dir := filepath.Join(cfg.Out, e.Name())
			if f, _ := outputs.ReadJobFile(dir); f != nil && !f.Finished {
				dirs = append(dirs, dir)
			}
		}
	}

	for _, dir := range dirs {
		if j, _ := outputs.ReadJob(dir); j != nil {
			jobs = append(jobs, j)
		}
	}
	return jobs
}
