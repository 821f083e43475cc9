package coordinator

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/blobsync"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/leader"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/internal/server"
	"github.com/dptune/dpt/coordinator/internal/statuscache"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/connlimit"
	"github.com/dptune/dpt/internal/dial"
)

// LoadError reports that the settings, model or data in Config.Settings are unusable.
type LoadError struct{ Err error }

func (e *LoadError) Error() string { return e.Err.Error() }

func (e *LoadError) Unwrap() error { return e.Err }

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

	p, err := open(ctx, &cfg)
	if err != nil {
		return nil, err
	}
	if cfg.Resume {
		err = p.resume(ctx)
	}
	if err == nil {
		err = p.run(ctx)
	}

	if closeErr := start(p.node.Close).waitForDisk(err); closeErr != nil && err == nil {
		err = fmt.Errorf("close the raft log in %s: %w", cfg.StateDir, closeErr)
	}
	return p.result(ctx, err)
}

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
	// reportTimeout bounds a follower's report to the leader that it has finished.
	reportTimeout = time.Second
	// brokenGrace bounds the wait for each component to stop after a disk failure.
	brokenGrace = 3 * time.Second
	// superviseInterval is how often a replica checks whether raft has shut down.
	superviseInterval = 500 * time.Millisecond
)

// process holds the components of a running replica.
type process struct {
	cfg        *Config
	jobs       outputs.JobLoader
	queue      *job.Cache     // queue is jobs in queue mode, and otherwise nil.
	standalone *standaloneJob // Nil in queue mode.
	request    *job.Settings  // request lets a standalone job without replicas resume from its outputs.
	node       *replica.Node
	blobs      *blobsync.Sync
	server     *server.Server
	status     statuscache.Cache
	settled    outputs.Settled
}

// open loads the standalone job, if any, and opens the state directory.
func open(ctx context.Context, cfg *Config) (*process, error) {
	p := &process{cfg: cfg}
	stateSize := queuedStateSize
	if cfg.Queue {
		p.queue = &job.Cache{
			Logger:        cfg.Logger,
			Roots:         cfg.DataRoots,
			StartProcess:  cfg.StartJobProcess,
			CommittedSpec: p.committedSpec,
			FindModel:     cfg.FindModel,
			FindData:      cfg.FindData,
		}
		p.jobs = p.queue
	} else {
		j, err := loadStandalone(ctx, cfg)
		if err != nil {
			return nil, err
		}
		if cfg.Replication == nil {
			p.request = new(cfg.Settings)
			if err := p.request.MakeAbsolute(); err != nil {
				return nil, err
			}
		}
		if cfg.Overwrite && cfg.Replication == nil {
			if err := startOver(cfg, j); err != nil {
				return nil, err
			}
		}

		p.standalone = &standaloneJob{job: j, newID: j.ID, recording: make(chan struct{})}
		p.jobs = p.standalone
		stateSize = min(j.Spec.StateSize(), cfg.Storage.inline())
	}

	// Open the log first, because it locks the directory against other processes.
	var err error
	p.node, err = replica.Open(cfg.StateDir, cfg.Storage.RaftStorage, cfg.Replication, stateSize, cfg.Logger)
	if err != nil {
		return nil, err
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
		Queue: cfg.Queue, Out: cfg.Out, Version: cfg.Version, FindData: cfg.FindData,
		Credentials: cfg.Credentials, Roles: cfg.Roles, HeartbeatTimeout: cfg.HeartbeatTimeout,
		Authority: cfg.Authority, PresetToken: cfg.PresetToken, JoinAddr: cfg.JoinAddr,
		InspectFiles: p.queue.Inspect,
	})

	if cfg.Observer.Opened != nil {
		cfg.Observer.Opened(p.state)
	}
	return p, nil
}

func (p *process) outputs() outputs.Options {
	return outputs.Options{
		Node:         p.node,
		Blobs:        p.blobs,
		Dir:          p.cfg.Out,
		StateDir:     p.cfg.StateDir,
		Queue:        p.cfg.Queue,
		LogExamples:  p.cfg.LogExamples,
		Settled:      &p.settled,
		Overwrite:    p.cfg.Overwrite,
		Version:      p.cfg.Version,
		Flags:        p.cfg.Flags,
		Request:      p.request,
		OnStart:      p.onJobStarted,
		OnStep:       p.cfg.Observer.Step,
		OnEvaluation: p.cfg.Observer.Evaluation,
		Mark:         p.cfg.Mark,
		Logger:       p.cfg.Logger,
	}
}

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

	select {
	case <-t.done:
		return t.err
	case <-time.After(limit):
		return ErrDiskHung
	}
}

// run starts the server, the recorder and blob replication, and stops them when supervise returns.
func (p *process) run(ctx context.Context) error {
	if p.cfg.Jobs != nil || p.cfg.Replicas != nil || p.cfg.Tokens != nil {
		conn, err := p.server.Connect()
		if err != nil {
			return err
		}
		if p.cfg.Jobs != nil {
			p.cfg.Jobs(coordpb.NewJobsClient(conn))
		}
		if p.cfg.Replicas != nil {
			p.cfg.Replicas(coordpb.NewReplicasClient(conn))
		}
		if p.cfg.Tokens != nil {
			p.cfg.Tokens(coordpb.NewTokensClient(conn))
		}
	}

	serving := start(func() error { return p.server.Serve(p.cfg.Listener, p.cfg.Nodes) })
	recordCtx, stopRecorder := context.WithCancel(context.WithoutCancel(ctx))
	recording := start(func() error { return outputs.Record(recordCtx, p.outputs(), p.jobs) })
	syncCtx, stopSync := context.WithCancel(context.WithoutCancel(ctx))
	syncing := start(func() error { return p.blobs.Run(syncCtx) })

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
func (p *process) supervise(ctx context.Context, serving, recording *task) (err error) {
	var current *term            // Nil unless this replica is the leader.
	var termOver <-chan struct{} // Set to nil once the term has ended.
	recorded := recording.done   // Set to nil once the recorder has returned.
	var failed *FailedError      // Set if the job failed permanently.
	var reported bool            // The leader knows that this replica has finished.
	var linger <-chan time.Time  // The deadline for the other replicas to finish.
	waits := waits{leader: time.Now(), outputs: time.Now()}
	defer func() { p.endTerm(current, ctx.Err() != nil, err) }()

	ticker := time.NewTicker(superviseInterval)
	defer ticker.Stop()

	for {
		select {
		case lead := <-p.node.Leadership():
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
			if lead {
				current = p.startTerm(ctx)
				termOver = current.done
			}
		case <-termOver:
			termOver = nil
			if endsProcess(current.err) {
				return current.err
			}
		case <-recorded:
			recorded = nil
			if p.cfg.Queue {
				return recording.err
			}
			jobFailed := errors.As(recording.err, &failed)
			if recording.err != nil && !jobFailed {
				return recording.err
			}
			linger = time.After(lingerTimeout)
			ticker.Reset(lingerPoll)
		case err := <-p.node.Broken():
			return fmt.Errorf("%w: %w", errBroken, err)
		case <-serving.done:
			return fmt.Errorf("serve workers on %s: %w", p.cfg.Listener.Addr(), serving.err)
		case <-ticker.C:
			if p.node.Stopped() {
				return errRemoved
			}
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

		finishedHere := recorded == nil && termOver == nil
		if finishedHere && (reported || p.noReplicaWaits()) {
			return outcome(failed)
		}
	}
}

// waits holds the times since which a replica has been waiting for a leader, and for the outputs of
// a job that has ended.
type waits struct{ leader, outputs time.Time }

// checkWaits updates since, and returns an error if a wait has exceeded Config.WaitTimeout.
func (p *process) checkWaits(since *waits) error {
	now := time.Now()
	over := p.node.Status().Over
	alone := p.cfg.Replication == nil // It elects itself, however long its disk takes.
	if id, _ := p.node.Leader(); id != "" || over || alone {
		since.leader = now
	}
	if !over {
		since.outputs = now
	}

	switch limit := p.cfg.WaitTimeout; {
	case limit == 0:
	case now.Sub(since.leader) >= limit:
		return fmt.Errorf("%w for %v; unless the others have finished the job, start a majority of them",
			ErrNoLeader, limit)
	case now.Sub(since.outputs) >= max(limit, replica.DiskTimeout):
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
	_, addr := p.node.Leader()
	if addr == "" {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	conn, err := p.cfg.dialReplica(addr)
	if err == nil {
		defer conn.Close()
		_, err = coordpb.NewReplicasClient(conn).Finished(ctx, &coordpb.ReplicaFinished{Id: p.node.ID()})
	}
	if err != nil {
		p.cfg.Logger.Debug("failed to report completion to the leader", "leader", addr, "reason", dial.Reason(err))
		return false
	}

	return true
}

func (p *process) result(ctx context.Context, err error) (*Result, error) {
	stopped := ctx.Err() != nil && errors.Is(err, context.Cause(ctx))
	if p.cfg.Queue {
		if stopped {
			err = nil
		}
		return &Result{Out: p.cfg.Out}, err
	}

	res := &Result{Out: p.cfg.Out, AlreadyDone: !p.standalone.ran}
	res.Spec = p.standalone.job.Spec
	res.Majority = p.standalone.job.Majority
	status := p.node.Status()

	p.node.View(func(m *fsm.Machine) {
		res.Steps = m.Step()
		res.Epochs = m.Epochs()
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
