package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/leader"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
)

// term is one period in which this replica is the leader.
type term struct {
	*task
	stop context.CancelCauseFunc
}

func (p *process) startTerm(ctx context.Context) *term {
	ctx, stop := context.WithCancelCause(ctx)
	running := start(func() error {
		defer stop(nil)
		return p.runTerm(ctx)
	})
	return &term{stop: stop, task: running}
}

// ErrResumeInterrupted reports that a job must be run with Config.Resume again.
var ErrResumeInterrupted = errors.New("an attempt to resume the job was interrupted")

// runTerm runs the event loop for one term. See [leader.Leader.Run] for its result.
func (p *process) runTerm(ctx context.Context) error {
	node := p.node
	if err := node.Barrier(); err != nil {
		return err
	}
	if !node.Alone() {
		p.cfg.Logger.Info("this replica leads", "replica", node.ID(), "workers_at", p.cfg.workerAddr())
	}

	if err := node.Propose(entry.CoordinatorJoined(node.ID(), p.cfg.workerAddr())).Wait(); err != nil {
		return err
	}

	cfg := p.cfg
	if err := outputs.CheckMode(node, cfg.Queue, cfg.StateDir); err != nil {
		return err
	}

	var running *job.Handle
	if p.standalone != nil {
		if node.Status().Over {
			var queued bool
			node.View(func(m *fsm.Machine) { queued = len(m.Queue()) > 0 })
			if queued {
				return ErrResumeInterrupted
			}
			return nil
		}

		if err := p.standalone.submit(ctx, node, cfg.Storage.inline()); err != nil {
			return err
		}
		running = p.standalone.job
	}

	if s := node.Status(); s.Generation > 0 && !s.Over && !node.Alone() {
		p.status.AddEvent(&coordpb.ClusterEvent{
			Kind: "elected", Host: node.ID(), Job: s.JobID, Step: int64(s.Step), Generation: uint64(s.Generation),
		})
	}

	p.blobs.BeginTerm()
	opts := &leader.Options{
		Node: node, Blobs: p.blobs, Jobs: p.jobs, Status: &p.status, Logger: cfg.Logger,
		Queue: cfg.Queue, Out: cfg.Out, Overwrite: cfg.Overwrite, Version: cfg.Version,
		WorkerAdvice: cfg.WorkerAdvice, InlineLimit: cfg.Storage.inline(),
		Nodes: cfg.Nodes, MinNodes: cfg.MinNodes, Audit: cfg.Audit, AllowMixedNumerics: cfg.AllowMixedNumerics,
		CommitEvery: cfg.CommitEvery, CommitWindow: cfg.CommitWindow, AllReduce: cfg.AllReduce,
		HeartbeatTimeout: cfg.HeartbeatTimeout, StepTimeout: cfg.StepTimeout, WaitTimeout: cfg.WaitTimeout,
		OnGeneration: cfg.Observer.GenerationStarted, OnCommit: cfg.Observer.Committed, Mark: cfg.Mark,
	}

	l := leader.New(opts, running)
	p.server.SetLeader(l, opts.HeartbeatInterval())
	err := l.Run(ctx)
	p.server.SetLeader(nil, 0)
	l.Close(err)

	return err
}

// endTerm stops the term, if any, before shutdown and transfers leadership to another replica.
func (p *process) endTerm(t *term, stopped bool, err error) {
	if t == nil {
		return
	}

	broken := errors.Is(err, errBroken)
	if broken {
		// The event loop may be blocked on a proposal that raft will never resolve. Shutdown
		// unblocks it.
		p.node.Shutdown()
	}

	t.stop(err)
	var timeout <-chan time.Time
	if broken {
		timeout = time.After(brokenGrace)
	}

	select {
	case <-t.done:
	case <-timeout:
	}

	if !broken && (stopped || err != nil) {
		p.node.HandOver(p.cfg.Logger)
	}
}
