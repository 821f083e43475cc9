package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/leader"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/awake"
	"github.com/dptune/dpt/internal/fault"
)

// This file decides when and how a replica stops.

// LoadError reports that the settings, model or data of a standalone job are unusable, or differ
// from those of the job in the state directory.
type LoadError struct{ Err error }

func (e *LoadError) Error() string { return e.Err.Error() }

func (e *LoadError) Unwrap() error { return e.Err }

// Permanent reports whether a retry would fail too, which is true unless an I/O error is the cause.
func (e *LoadError) Permanent() bool { return !fault.IsIO(e.Err) }

// A job can be resumed after these errors of [Run].
var (
	// ErrGaveUp reports that no group of workers could train for Config.WaitTimeout, or that the
	// workers disagree without a majority.
	ErrGaveUp = leader.ErrGaveUp
	// ErrNoLeader reports that the replicas have had no leader for Config.WaitTimeout.
	ErrNoLeader = errors.New("the replicas have had no leader")
	// ErrDiskHung reports that a write has blocked. It may still be in progress, so the process should
	// exit.
	ErrDiskHung = replica.ErrDiskHung
)

var (
	// errBroken reports that this replica's storage has failed.
	errBroken = errors.New("this replica cannot continue")
	// errRemoved reports that this replica is no longer a member of the raft cluster.
	errRemoved = errors.New("this replica was removed from the coordinator")
)

const (
	// After the standalone job ends, a replica polls for up to lingerTimeout until the others have
	// written their outputs too.
	lingerTimeout, lingerPoll = 10 * time.Second, 100 * time.Millisecond
	// reportTimeout bounds a follower's report to the leader.
	reportTimeout = time.Second
	// brokenGrace bounds the wait for each component to stop after a disk failure.
	brokenGrace = 3 * time.Second
	// superviseInterval is how often a replica checks whether raft has shut down.
	superviseInterval = 500 * time.Millisecond
)

// task is a goroutine and its result.
type task struct {
	done chan struct{}
	err  error // Valid after done.
}

func start(f func() error) *task {
	t := &task{done: make(chan struct{})}
	go func() {
		defer close(t.done)
		t.err = f()
	}()
	return t
}

// waitForDisk returns the result of a stopping task, or ErrDiskHung if a write blocks it. cause is
// why the replica stops.
func (t *task) waitForDisk(cause error) error {
	limit := replica.DiskTimeout
	if errors.Is(cause, ErrDiskHung) {
		limit = brokenGrace
	}

	expired, stop := awake.After(limit)
	defer stop()
	select {
	case <-t.done:
		return t.err
	case <-expired:
		return ErrDiskHung
	}
}

// endTerm stops the term, if any, before shutdown and transfers leadership to another replica.
func (p *process) endTerm(t *term, stopped bool, err error) {
	broken := errors.Is(err, errBroken)
	var timeout <-chan time.Time
	if broken {
		// raft may never resolve a proposal of the event loop, or the barrier with which a standalone job
		// starts, even before the first term. Shutdown unblocks them.
		p.node.Shutdown()
		timeout = time.After(brokenGrace)
	}

	if t != nil {
		t.stop(err)
		select {
		case <-t.done:
		case <-timeout:
		}
	}

	if !broken && (stopped || err != nil) {
		p.node.HandOver("", p.cfg.Logger)
	}
}

// waits holds a replica's waits for a leader, and for the outputs of a job that has ended.
type waits struct{ leader, outputs awake.Wait }

// checkWaits updates the waits, and returns an error if one has exceeded Config.WaitTimeout.
func (p *process) checkWaits(w *waits) error {
	over := p.node.Status().Over && !p.status.Starting.Load()
	alone := p.cfg.Replication == nil // It elects itself, however long its disk takes.
	leaderID, _ := p.node.Leader()

	switch limit := p.cfg.WaitTimeout; {
	case limit == 0:
	case w.leader.Lasts(leaderID == "" && !over && !alone, limit):
		return fmt.Errorf("%w for %v; unless the others have finished the job, start a majority of them",
			ErrNoLeader, limit)
	case w.outputs.Lasts(over, max(limit, replica.DiskTimeout)):
		return fmt.Errorf("write the outputs to %s: %w, or no replica has the trainer state", p.cfg.Out, ErrDiskHung)
	}
	return nil
}

func outcome(failed *FailedError) error {
	if failed != nil {
		return failed
	}
	return nil
}

// endsProcess reports whether the error that ended a term must also stop the replica.
func endsProcess(err error) bool { return err != nil && !errors.Is(err, replica.ErrDeposed) }

// noReplicaWaits reports whether this replica can exit without stranding another one.
func (p *process) noReplicaWaits() bool {
	if p.node.Alone() {
		return true
	}
	if !p.node.IsLeader() {
		return false
	}
	others, err := p.server.UnfinishedReplicas()
	return err == nil && len(others) == 0
}

// reportFinished tells the leader that this replica has written its outputs, and reports success.
func (p *process) reportFinished(ctx context.Context) bool {
	return p.callLeader(ctx, func(ctx context.Context, leader coordpb.ReplicasClient) error {
		_, err := leader.Finished(ctx, &coordpb.ReplicaFinished{Id: p.node.ID()})
		return err
	})
}

func (p *process) result(ctx context.Context, err error) (*Result, error) {
	stopped := ctx.Err() != nil && errors.Is(err, context.Cause(ctx))
	if p.cfg.Queue {
		if stopped {
			err = nil
		}
		return &Result{Out: p.cfg.Out}, err
	}

	res := &Result{Out: p.cfg.Out, AlreadyDone: !p.own.ran.Load()}
	if j := p.own.Loaded(); j != nil {
		res.Majority = j.Majority
	}
	status := p.node.Status()

	p.node.View(func(m *fsm.Machine) {
		res.Steps = m.Step()
		res.Evaluations = m.Evaluations()
		res.Untuned = m.Untuned()
		res.Seconds = m.Seconds()
		if res.Untuned != nil {
			res.Seconds += res.Untuned.Seconds
		}

		res.StateDigest = m.StateDigest()
		res.StoppedEarly = m.StoppedEarly()
		res.AdapterStep = m.Step()
		if b := m.Best(); b != nil {
			res.AdapterStep = b.Step
		}
	})

	var failed *FailedError
	switch {
	case err == nil:
		return res, nil
	case errors.As(err, &failed):
		return nil, err
	case stopped:
		return nil, &StoppedError{Step: res.Steps, Total: status.TotalSteps, StateDir: p.cfg.StateDir, Cause: err}
	case !status.Started:
		return nil, err
	}

	return nil, fmt.Errorf("%w%s", err, outputs.CommittedSuffix(res.Steps, status.TotalSteps, p.cfg.StateDir))
}
