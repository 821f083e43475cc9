package server

import (
	"context"
	"time"
)

// A client's download is a series of calls. It has ended after downloadPause without one, and
// delays the coordinator's exit by at most downloadLimit.
const downloadPause, downloadLimit = 5 * time.Second, 10 * time.Minute

// holdExit makes AwaitDownloads wait until downloadPause after release is called.
func (srv *Server) holdExit() (release func()) {
	srv.downloads.Add(1)
	return func() { time.AfterFunc(downloadPause, func() { srv.downloads.Add(-1) }) }
}

// AwaitDownloads waits for the clients that download a job's outputs or have announced that they
// will.
func (srv *Server) AwaitDownloads(ctx context.Context) {
	deadline := time.Now().Add(downloadLimit)
	for srv.downloads.Load() > 0 && ctx.Err() == nil && time.Now().Before(deadline) {
		time.Sleep(minWatchInterval)
	}
}

// isFinal reports whether the standalone job has finished. Any replica can then describe it, which
// matters because the others may have exited.
func (srv *Server) isFinal() bool { return srv.isLastJob() && srv.node.Status().Finished }

// isLastJob reports whether the coordinator exits after the current job of the log.
func (srv *Server) isLastJob() bool { return srv.opts.Policy.Exits && !srv.opts.Status.Starting.Load() }

// requireCurrentJobs returns a redirect unless this replica's view of the jobs is up to date.
func (srv *Server) requireCurrentJobs(ctx context.Context) error {
	if err := srv.requireLeader(ctx, false); err != nil && !srv.isFinal() {
		return err
	}
	return nil
}
