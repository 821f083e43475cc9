package coordinator

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/blobsync"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/leader"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/internal/server"
	"github.com/dptune/dpt/coordinator/internal/statuscache"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/awake"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/injected"
	"github.com/dptune/dpt/internal/net/connlimit"
)

// Run runs a replica until its job finishes or, in queue mode, until ctx is canceled. It closes the
// listeners.
//
// For a standalone job it returns a [*LoadError] if the job cannot be loaded, a [*StoppedError] if
// ctx is canceled, and a [*FailedError] if the job fails permanently. After any other error,
// calling Run again resumes from the last committed step.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	if cfg.Listener != nil {
		defer cfg.Listener.Close()
	}
	if r := cfg.Replication; r != nil && r.Listener != nil {
		defer r.Listener.Close()
	}

	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}

	p, err := open(&cfg)
	if err != nil {
		return nil, err
	}
	err = p.run(ctx)

	// A refused start takes no snapshot, which would delete the older ones of a state that it has not used.
	closeLog := p.node.Close
	if _, refused := errors.AsType[*LoadError](err); refused {
		closeLog = p.node.Stop
	}
	if closeErr := start(closeLog).waitForDisk(err); closeErr != nil && err == nil {
		err = fmt.Errorf("close the raft log in %s: %w", cfg.StateDir, closeErr)
	}
	return p.result(ctx, err)
}

// process holds the components of a running replica.
type process struct {
	cfg     *Config
	jobs    outputs.JobLoader
	queue   *job.Cache // queue is jobs in queue mode, and otherwise nil.
	own     *ownJob    // own is jobs for a standalone job, and otherwise nil.
	node    *replica.Node
	blobs   *blobsync.Sync
	server  *server.Server
	status  statuscache.Cache
	settled outputs.Settled
	volumes *outputs.Volumes // volumes is nil for a standalone job.
}

// open opens the state directory and creates the components. It loads no job.
func open(cfg *Config) (_ *process, err error) {
	p := &process{cfg: cfg}
	if cfg.Queue {
		p.queue = &job.Cache{
			Logger:        cfg.Logger,
			Roots:         cfg.DataRoots,
			StartProcess:  cfg.StartJobProcess,
			OnStage:       p.status.SetStage,
			CommittedSpec: p.committedSpec,
			Trained:       p.trained,
			FindModel:     cfg.FindModel,
			FindData:      cfg.FindData,
		}
		p.jobs = p.queue
		p.volumes = cfg.volumes()
	} else {
		p.own, err = newOwnJob(cfg, &p.status)
		if err != nil {
			return nil, err
		}
		p.jobs = p.own
	}

	// Open the log first, because it locks the directory against other processes.
	p.node, err = replica.Open(cfg.StateDir, cfg.Storage.RaftStorage, cfg.Replication, typicalStateSize, cfg.Logger)
	if err != nil {
		return nil, err
	}
	if p.own != nil {
		p.own.node = p.node
	}

	store, err := cfg.Storage.openBlobs(cfg.blobDir(), cfg.Logger)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("state directory %s: %w", cfg.StateDir, err), p.node.Close())
	}

	p.blobs = blobsync.New(blobsync.Options{
		Node:        p.node,
		Blobs:       store,
		Dir:         cfg.blobDir(),
		WorkerAddr:  cfg.workerAddr(),
		LoadedJob:   p.jobs.Loaded,
		Dial:        cfg.dialReplica,
		Admit:       connlimit.AdmitCaller,
		IdleTimeout: cfg.HeartbeatTimeout,
		Logger:      cfg.Logger,
	})

	var reserved string
	if rel, err := filepath.Rel(cfg.Out, cfg.StateDir); err == nil && filepath.IsLocal(rel) {
		reserved, _, _ = strings.Cut(filepath.ToSlash(rel), "/")
	}

	p.server = server.New(server.Options{
		Node: p.node, Blobs: p.blobs, Status: &p.status, Settled: &p.settled, Logger: cfg.Logger,
		LoadedJob: p.jobs.Loaded, Dial: cfg.dialReplica, ReservedName: reserved, DataRoots: cfg.DataRoots,
		Policy: cfg.policy(), Out: cfg.Out, Version: cfg.Version, FindData: cfg.FindData,
		Credentials: cfg.Credentials, Roles: cfg.Roles, HeartbeatTimeout: cfg.HeartbeatTimeout,
		Authority: cfg.Authority, PresetToken: cfg.PresetToken, JoinAddr: cfg.JoinAddr,
		InspectFiles: p.queue.Inspect,
	})

	if cfg.Observer.Opened != nil {
		cfg.Observer.Opened(p.state)
	}
	return p, nil
}

// committedSpec implements job.Cache.CommittedSpec.
func (p *process) committedSpec(id string) (spec []byte) {
	p.viewJob(id, func(m *fsm.Machine) { spec = m.Spec() })
	return spec
}

// trained implements job.Cache.Trained.
func (p *process) trained(id string) (trained *job.Trained) {
	p.viewJob(id, func(m *fsm.Machine) {
		if m.Step() > 0 {
			trained = &job.Trained{Spec: m.Spec(), Dir: p.cfg.policy().OutputDir(p.cfg.Out, m.Request().Name)}
		}
	})
	return trained
}

// viewJob calls f with the state of the current job or of a queued job's checkpoint, if it has the ID.
func (p *process) viewJob(id string, f func(m *fsm.Machine)) {
	p.node.View(func(m *fsm.Machine) {
		if m.JobID() == id {
			f(m)
		}
		for _, q := range m.Queue() {
			if q.ID == id && q.Checkpoint() != nil {
				f(q.Checkpoint())
			}
		}
	})
}

// record starts the standalone job, if any, and writes the outputs of all jobs.
func (p *process) record(ctx context.Context) error {
	cfg := p.cfg
	o := outputs.Options{
		Node: p.node, Blobs: p.blobs, Settled: &p.settled, Policy: cfg.policy(), Logger: cfg.Logger,
		Dir: cfg.Out, StateDir: cfg.StateDir, Overwrite: cfg.Overwrite, LogExamples: cfg.LogExamples,
		Version: cfg.Version, Flags: cfg.Flags, Mark: cfg.Mark, Volumes: p.volumes,
		OnStart: cfg.Observer.JobStarted, OnStep: cfg.Observer.Step, OnEvaluation: cfg.Observer.Evaluation,
	}

	if own := p.own; own != nil {
		if err := own.start(ctx, func() error { return p.checkAgreement(ctx) }); err != nil {
			err = p.blame(ctx, err)
			final := fault.IsPermanent(err) && !errors.Is(err, ErrOnlyThisReplica)
			return &leader.LoadFailure{Err: err, Final: final}
		}
		o.Request = &own.request
		o.Flags = own.flags
		o.OnStart = func(spec job.Spec, step ids.Step) {
			own.ran.Store(true)
			if f := cfg.Observer.JobStarted; f != nil {
				f(spec, step)
			}
		}
	}
	return outputs.Record(ctx, o, p.jobs)
}

// run starts the server, the recorder and blob replication, and stops them when supervise returns.
func (p *process) run(ctx context.Context) error {
	if p.cfg.Connected != nil {
		conn, err := p.server.Connect()
		if err != nil {
			return err
		}
		p.cfg.Connected(conn)
	}

	serving := start(func() error { return p.server.Serve(p.cfg.Listener, p.cfg.Nodes) })
	recordCtx, stopRecorder := context.WithCancel(context.WithoutCancel(ctx))
	recording := start(func() error { return p.record(recordCtx) })
	syncCtx, stopSync := context.WithCancel(context.WithoutCancel(ctx))
	syncing := start(func() error { return p.blobs.Run(syncCtx) })
	sharing := start(func() error {
		p.shareLoading(syncCtx)
		return nil
	})

	err := p.supervise(ctx, serving, recording)
	if err == nil {
		p.server.AwaitDownloads(ctx)
	}

	// The order matters: the recorder may need blobs, and workers must learn that the job has
	// ended.
	stopRecorder()
	_ = recording.waitForDisk(err)
	stopSync()
	_ = syncing.waitForDisk(err)
	_ = sharing.waitForDisk(err)
	stopping := start(func() error {
		p.server.Stop()
		<-serving.done
		return nil
	})
	_ = stopping.waitForDisk(err)
	return err
}

// supervise starts and stops leadership terms until the replica should exit. It returns nil if the
// job finished and a *FailedError if it failed.
//
// A replica that raft calls the leader always has a term. That is checked after every event and
// tick, and not only when raft announces a change, because a term can end without one: raft rejects
// proposals during a transfer of leadership, and stays silent if the transfer then fails. The
// replica's heartbeats would prevent an election, so nothing would ever be committed again.
func (p *process) supervise(ctx context.Context, serving, recording *task) (err error) {
	var leads bool               // What raft has last announced.
	var current *term            // The term that is running or has completed the job, or nil.
	var termOver <-chan struct{} // Set to nil once the term has ended.
	recorded := recording.done   // Set to nil once the recorder has returned.
	var failed *FailedError      // Set if the job failed permanently.
	var reported bool            // The leader knows that this replica has finished.
	var linger <-chan struct{}   // The deadline for the other replicas to finish.
	var waits waits
	defer func() { p.endTerm(current, ctx.Err() != nil, err) }()

	ticker := time.NewTicker(superviseInterval)
	defer ticker.Stop()

	for {
		select {
		case leads = <-p.node.Leadership():
			if current != nil {
				current.stop(replica.ErrDeposed)
				select {
				case <-current.done:
				case err := <-p.node.Broken(): // raft may never resolve the term's last proposal.
					return fmt.Errorf("%w: %w", errBroken, err)
				}
				if endsProcess(current.err) {
					return current.err
				}
				current = nil
				termOver = nil
			}
			reported = false
		case <-termOver:
			termOver = nil
			if endsProcess(current.err) {
				return current.err
			}
			if current.err != nil && !injected.Enabled(injected.KeepEndedTerm) {
				current = nil
				continue // A new term would fail at once too, so it waits for the next tick.
			}
		case <-recorded:
			recorded = nil
			if !p.cfg.policy().Exits {
				return recording.err
			}
			jobFailed := errors.As(recording.err, &failed)
			if recording.err != nil && !jobFailed {
				return recording.err
			}
			linger, _ = awake.After(lingerTimeout)
			ticker.Reset(lingerPoll)
		case err := <-p.node.Broken():
			return fmt.Errorf("%w: %w", errBroken, err)
		case <-serving.done:
			return fmt.Errorf("serve workers on %s: %w", p.cfg.Listener.Addr(), serving.err)
		case <-ticker.C:
			if p.node.Stopped() {
				return errRemoved
			}
			p.server.DropFormerLeader()
			if err := p.checkWaits(&waits); err != nil && recorded != nil {
				return err
			}
			if recorded == nil && !reported && !p.node.IsLeader() {
				reported = p.reportFinished(ctx)
			}
		case <-linger:
			p.cfg.Logger.Warn("job ended, but some replicas have not confirmed their outputs; restart them together "+
				"with this one to catch up", "waited", lingerTimeout)
			return outcome(failed)
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		if leads && current == nil {
			current = p.startTerm(ctx)
			termOver = current.done
		}

		finishedHere := recorded == nil && termOver == nil
		if finishedHere && (reported || p.noReplicaWaits()) {
			return outcome(failed)
		}
	}
}

// term is one run of the leader's work. One of raft's terms may have several.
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
	if err := outputs.CheckMode(node, cfg.policy(), cfg.StateDir); err != nil {
		return err
	}

	if s := node.Status(); s.Generation > 0 && !s.Over && !node.Alone() {
		p.status.AddEvent(&coordpb.ClusterEvent{
			Kind: "elected", Host: node.ID(), Job: s.JobID, Step: int64(s.Step), Generation: uint64(s.Generation),
		})
	}

	p.blobs.BeginTerm()
	opts := &leader.Options{
		Node: node, Blobs: p.blobs, Jobs: p.jobs, Status: &p.status, Logger: cfg.Logger,
		Policy: cfg.policy(), Out: cfg.Out, Overwrite: cfg.Overwrite, Version: cfg.Version,
		WorkerAdvice: cfg.WorkerAdvice, InlineLimit: cfg.Storage.inline(), Volumes: p.volumes,
		Nodes: cfg.Nodes, MinNodes: cfg.MinNodes, AllowMixedNumerics: cfg.AllowMixedNumerics,
		CommitEvery: cfg.CommitEvery, CommitWindow: cfg.CommitWindow, AllReduce: cfg.AllReduce,
		HeartbeatTimeout: cfg.HeartbeatTimeout, StepTimeout: cfg.StepTimeout, WaitTimeout: cfg.WaitTimeout,
		OnGeneration: cfg.Observer.GenerationStarted, OnCommit: cfg.Observer.Committed, Mark: cfg.Mark,
	}

	l := leader.New(opts)
	p.server.SetLeader(l, opts.HeartbeatInterval())
	err := l.Run(ctx)
	p.server.SetLeader(nil, 0)
	l.Close(err)

	return err
}
