package server

import (
	"context"
	"path/filepath"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/injected"
)

// requireLeader confirms leadership with a quorum, so that subsequent reads are linearizable.
func (srv *Server) requireLeader(ctx context.Context) error {
	if !srv.node.IsLeader() {
		return srv.redirect()
	}
	if !injected.Enabled(injected.ServeStaleRead) {
		if err := srv.node.ConfirmLeadership(ctx); err != nil {
			return srv.redirect()
		}
	}
	return nil
}

// isFinal reports whether the job has ended or cannot start. Any replica can then describe it, which
// matters because the others may have exited.
func (srv *Server) isFinal() bool {
	if srv.opts.Status.Starting.Load() {
		return srv.opts.Status.StartFailure.Load() != nil
	}
	return srv.node.Status().Over
}

// requireCurrentJob returns a redirect unless this replica's view of the job is up to date.
func (srv *Server) requireCurrentJob(ctx context.Context) error {
	if srv.isFinal() {
		return nil
	}
	return srv.requireLeader(ctx)
}

// Status implements coordpb.JobServiceServer.
func (srv *Server) Status(ctx context.Context, _ *coordpb.GetStatus) (*coordpb.JobStatus, error) {
	if err := srv.requireCurrentJob(ctx); err != nil {
		return nil, err
	}

	j := srv.job()
	j.Last = j.Computed
	if j.Status == coordpb.StatusRunning && j.Step > 0 && j.Last == nil {
		// The recorder may be a few steps behind.
		last, err := srv.steps(j, j.Step-recentSteps, j.Step, recentSteps)
		if err == nil && len(last) > 0 { // Errors are logged, and the rest of the status is still valid.
			j.Last = last[len(last)-1]
		}
	}

	s := &coordpb.JobStatus{Job: j, Time: time.Now().UnixNano(), Version: srv.opts.Version}
	s.Leader, _ = srv.node.Leader()
	s.Cluster = srv.opts.Status.Cluster()
	return s, nil
}

// job returns the state of the job, with its evaluations.
func (srv *Server) job() (j *coordpb.Job) {
	cache := srv.opts.Status
	if reason := cache.StartFailure.Load(); reason != nil {
		return &coordpb.Job{Status: coordpb.StatusFailed, Reason: *reason}
	}
	if cache.Starting.Load() {
		return &coordpb.Job{Status: coordpb.StatusPending, InSweep: srv.opts.InSweep}
	}

	srv.node.View(func(m *fsm.Machine) {
		j = outputs.Status(m.Summary())
		if m.Status() == fsm.Running {
			srv.addProgress(j, m)
		}
	})
	j.InSweep = srv.opts.InSweep
	if j.InSweep {
		j.Name = filepath.Base(srv.opts.Out)
	}
	if cache.InputsUnreadable.Load() { // The user may believe that the job has trained on the current files.
		if j.Reason != "" {
			j.Reason += "; "
		}
		j.Reason += "this is the result of an earlier start, whose model or data can no longer be read"
	}
	return j
}

// addProgress adds what only the leader knows about a running job.
func (srv *Server) addProgress(j *coordpb.Job, m *fsm.Machine) {
	cache := srv.opts.Status
	uncommitted := cache.Uncommitted(j.Step)
	for _, step := range uncommitted {
		j.Computed = step
		j.Seconds += step.Seconds
	}

	if recent := m.Recent(); len(recent) > 0 {
		stepTime := time.Duration(recent[len(recent)-1].Seconds * float64(time.Second))
		j.SecondsSinceStep = cache.StaleFor(stepTime).Seconds()
	}

	cluster := cache.Cluster()
	evaluating := cluster.GetEvaluation() != nil && cluster.Generation != 0
	if j.SecondsSinceStep == 0 || evaluating {
		j.SecondsLeft = secondsLeft(m, uncommitted)
	}
}

// isSettled reports whether the job has ended and this replica will write no more outputs.
func (srv *Server) isSettled() bool {
	return srv.opts.Status.Recorded.Load() || srv.opts.Status.StartFailure.Load() != nil
}
