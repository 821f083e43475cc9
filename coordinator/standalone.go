package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/internal/statuscache"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/awake"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/stage"
	"github.com/dptune/dpt/model/hub"
)

// ownJob is a standalone job. Every replica loads it from its own settings, and the leader submits
// or resumes it as a client of a queue would. It implements [outputs.JobLoader].
type ownJob struct {
	cfg      *Config
	node     *replica.Node
	status   *statuscache.Cache
	previous *outputs.JobFile // previous describes the run that this one may continue, or is nil.

	// The loading sets these fields before ready is closed.
	handle  *job.Handle
	request job.Settings // request and flags are recorded in job.json.
	flags   map[string]string

	state atomic.Int32  // state is a coordpb.LoadState.
	ready chan struct{} // ready is closed once the log holds the job, whose ID is then in handle.
	ran   atomic.Bool   // ran is set if the job had not ended when the recorder opened it.
}

// newOwnJob returns a job whose node is not set yet.
func newOwnJob(cfg *Config, status *statuscache.Cache) (*ownJob, error) {
	o := &ownJob{cfg: cfg, status: status, ready: make(chan struct{})}
	status.Starting.Store(true)
	status.MayReplace.Store(cfg.Replication == nil) // The log is not known until it has been replayed.

	var err error
	o.previous, err = outputs.ReadJobFile(cfg.Out)
	if fault.IsIO(err) { // An invalid file is reported, or overwritten, when the job starts.
		return nil, err
	}
	if o.previous != nil && o.previous.Request != nil && !cfg.Overwrite {
		if err := o.previous.Request.CheckFormat(); err != nil {
			return nil, &LoadError{fmt.Errorf("%s: %w", cfg.Out, err)}
		}
	}
	return o, nil
}

// Load implements [outputs.JobLoader].
func (o *ownJob) Load(ctx context.Context, id, _ string, _ []byte) (j *job.Handle, err error) {
	select {
	case <-o.ready:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	o.node.View(func(m *fsm.Machine) { // Another leader may have started the job with its own settings.
		if m.JobID() == id && describeDifference(m, o.handle.Spec) != "" {
			err = &LoadError{o.mismatch(m, otherJob)}
		}
	})
	return o.handle, err
}

// Loaded implements [outputs.JobLoader].
func (o *ownJob) Loaded() *job.Handle {
	select {
	case <-o.ready:
		return o.handle
	default:
		return nil
	}
}

// start loads the job, and returns once the log has started it with this replica's settings. If ctx
// is canceled first, the loading continues in the background, because reads cannot be interrupted.
// A leader starts the job only if confirm succeeds.
//
// Like a term, the submission follows from the replica's state at every tick, and not only from
// changes of the log. A failed transfer of leadership rejects it without changing anything.
func (o *ownJob) start(ctx context.Context, confirm func() error) error {
	changes := o.node.Changes()
	startedEmpty := o.node.StartedEmpty()
	loading := start(func() error { return o.load(ctx) })
	replaying := start(func() error { return outputs.AwaitReplay(ctx, o.node) })
	loaded, replayed := loading.done, replaying.done // Each is set to nil once it has been received.

	var watchdog LoadWatchdog
	defer watchdog.Stop()
	var catchingUp awake.Wait
	defer catchingUp.End()
	ticker := time.NewTicker(superviseInterval)
	defer ticker.Stop()

	for {
		select {
		case <-loaded:
			loaded = nil
			if loading.err != nil {
				return cmp.Or(context.Cause(ctx), loading.err)
			}
			o.status.SetStage("")
		case <-replayed:
			replayed = nil
		case <-changes:
		case <-ticker.C:
			if loaded != nil {
				if err := watchdog.Check(o.cfg.WaitTimeout); err != nil {
					return err
				}
				continue // A leader's submit writes a barrier to the log, which a long load need not repeat.
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		if replayed != nil || ctx.Err() != nil {
			continue
		}

		started, err := o.submit(loaded == nil, confirm)
		// A follower that starts with an empty directory passes through every length that the job has
		// had, so it gets time to reach the current one.
		mayBeBehind := errors.Is(err, ErrOtherLength) && startedEmpty && !o.node.IsLeader()
		if mayBeBehind && !catchingUp.Lasts(true, verdictTimeout) {
			continue
		}
		if endsProcess(err) {
			return err
		}
		if loaded == nil {
			o.state.Store(int32(coordpb.LoadState_LOAD_STATE_LOADED))
		}
		if started {
			o.status.Starting.Store(false)
			return nil
		}
	}
}

// load resolves the settings, finds the model and reads the job.
func (o *ownJob) load(ctx context.Context) (err error) {
	ctx = stage.With(ctx, o.status.SetStage)
	stage.Report(ctx, "finding the model and the data")

	cfg := o.cfg
	s := cfg.Settings
	o.flags = maps.Collect(maps.All(cfg.Flags))
	if cfg.Resolve != nil {
		s, err = cfg.Resolve(ctx, o.flags)
		if err != nil {
			return err
		}
	}
	read := job.Load
	if f := o.previous; f != nil && f.Request != nil && !cfg.Overwrite && f.HasSteps(cfg.Out) {
		read = o.reload
		s.KeepEvalSamples(f.Settings)
	}

	if cfg.FindModel != nil {
		s.Model, err = cfg.FindModel(ctx, o.pinModel(ctx, s.Model))
		if err != nil {
			return err
		}
	}

	stage.Report(ctx, "reading the model and the data")
	j, err := read(s, cfg.Logger)
	if err != nil {
		return &LoadError{err}
	}

	// This precedes any change of the log, so that a refused start leaves the previous job resumable.
	if err := checkOutputs(cfg.Out, j); err != nil {
		return &LoadError{err}
	}

	o.handle = j.Handle()
	o.request = s
	return o.request.MakeAbsolute()
}

// reload loads the job of the previous run, which has steps. Another initial adapter than that run's
// is read, so that the comparison of the specs can refuse it.
func (o *ownJob) reload(s job.Settings, logger *slog.Logger) (*job.Job, error) {
	if init, err := filepath.Abs(s.Init); err != nil || init != o.previous.Request.Init {
		return job.Reload(s, nil, logger)
	}
	return job.Reload(s, &job.Trained{Spec: o.previous.Settings.Canonical(), Dir: o.cfg.Out}, logger)
}

// checkOutputs returns an error if the job's outputs in dir would replace a file of the user, or
// one of the job's own inputs, which it reads again at every restart.
func checkOutputs(dir string, j *job.Job) error {
	for _, input := range []string{j.ModelPath, j.InitPath} {
		if input == "" {
			continue
		}
		isOutput, err := outputs.IsWritten(dir, input)
		if err != nil {
			return err
		}
		if isOutput {
			return fmt.Errorf("the job reads %s, which its outputs would replace; copy it out of %s, or choose "+
				"another output directory", input, dir)
		}
	}
	return outputs.CheckFiles(dir, j.Handle())
}

// pinModel returns NAME@COMMIT if the job in the log was started on the same hub model, even if
// that has moved since. Otherwise it returns model.
func (o *ownJob) pinModel(ctx context.Context, model string) string {
	flagChanged := o.previous != nil && cmp.Or(o.previous.Flags["model"], model) != model
	choseRevision := flagChanged && strings.Contains(model, "@")
	if !hub.IsName(model) || choseRevision || outputs.AwaitReplay(ctx, o.node) != nil {
		return model
	}

	o.node.View(func(m *fsm.Machine) {
		if startsOver := o.cfg.Overwrite && m.Over(); !startsOver {
			model = job.PinModel(model, m.Spec())
		}
	})
	return model
}

// submit makes the log hold the job if this replica is the leader, and reports whether the job has
// started.
func (o *ownJob) submit(loaded bool, confirm func() error) (started bool, err error) {
	if j := o.Loaded(); j != nil {
		return o.node.Status().JobID == j.ID, nil
	}

	leads := o.node.IsLeader()
	if leads || o.node.Alone() { // Without replication, no other leader has updated the log.
		if err := o.node.Barrier(); err != nil {
			return false, err
		}
	}
	if err := outputs.CheckMode(o.node, o.cfg.policy(), o.cfg.StateDir); err != nil {
		return false, err
	}

	var entries []*fsmpb.Entry
	var id string
	o.node.View(func(m *fsm.Machine) {
		o.status.MayReplace.Store(o.mayReplace(m, loaded))
		entries, err = o.entriesFor(m, loaded)
		started = len(m.Queue()) == 0
		id = m.JobID()
		if !started {
			id = m.Queue()[0].ID
		}
	})

	if leads {
		for _, e := range entries {
			if err := o.node.Propose(e).Wait(); err != nil {
				return false, err
			}
		}
	}
	if err != nil || len(entries) > 0 || !loaded {
		return false, err
	}

	// A follower's log may be incomplete, so it takes the ID only from a job that has started.
	if leads || started {
		if err := confirm(); err != nil {
			return false, err
		}
		o.handle.ID = id
		close(o.ready)
		o.node.Wake() // The initial state is now available.
	}
	return started, nil
}

// entriesFor returns the entries that submit, resume or replace the job in the log so that it runs
// with this replica's settings. It returns none if that is the case already, or not known yet.
func (o *ownJob) entriesFor(m *fsm.Machine, loaded bool) ([]*fsmpb.Entry, error) {
	id := ids.NewJobID()
	submit := entry.JobQueued(id, id, []byte(fsm.StandaloneRequest))

	m, queued := existingJob(m)
	switch {
	case m == nil && !queued:
		return []*fsmpb.Entry{submit}, nil
	case m == nil || !loaded:
		return nil, nil
	}

	// The log resumes or replaces only a job that has ended.
	var end []*fsmpb.Entry
	if !m.Over() {
		end = append(end, entry.JobCancelled(m.JobID(), ""))
	}

	r := o.restartOf(m, queued)
	r.difference = differenceOf(m, r.state, o.handle.Spec)
	switch decide(r) {
	case replace:
		o.cfg.Logger.Info("discarding the previous job", "step", m.Step(), "state_dir", o.cfg.StateDir)
		return append(end, submit), nil
	case resume:
		return append(end, entry.JobResumed(m.JobID(), m.Request().Request)), nil
	case refuse:
		return nil, &LoadError{o.mismatch(m, r.difference)}
	}
	return nil, nil
}

// existingJob returns the state of the log's job, or nil if it has none or has never started it.
func existingJob(m *fsm.Machine) (_ *fsm.Machine, queued bool) {
	switch {
	case len(m.Queue()) > 0:
		return m.Queue()[0].Checkpoint(), true
	case m.Started():
		return m, false
	}
	return nil, false
}

// restartOf describes this start apart from the difference, which is known once the job has loaded.
func (o *ownJob) restartOf(m *fsm.Machine, queued bool) restart {
	return restart{
		state:      stateOf(m, queued),
		trained:    m.Step() > 0,
		overwrite:  o.cfg.Overwrite,
		resume:     o.cfg.Resume,
		replicated: !o.node.Alone(),
	}
}

// mayReplace reports whether this start has yet to replace the log's job, or to find out if it
// will.
func (o *ownJob) mayReplace(m *fsm.Machine, loaded bool) bool {
	m, queued := existingJob(m)
	if m == nil {
		return false
	}

	r := o.restartOf(m, queued)
	r.difference = otherJob
	if loaded {
		r.difference = differenceOf(m, r.state, o.handle.Spec)
	}
	return decide(r) == replace
}

// These errors of [Run] reject a state directory. The caller adds the remedy.
var (
	ErrOtherState = errors.New("holds another job")
	// ErrOtherLength is an ErrOtherState that Config.Resume resolves.
	ErrOtherLength = fmt.Errorf("%w of a different length", ErrOtherState)
)

// mismatch explains that the log holds another job than the configured one.
func (o *ownJob) mismatch(m *fsm.Machine, kind difference) error {
	dir := o.cfg.StateDir
	diff := describeDifference(m, o.handle.Spec)
	switch failure := m.Failure(); {
	case kind == otherLength:
		return fmt.Errorf("state directory %s %w: %s", dir, ErrOtherLength, diff)
	case !o.node.Alone():
		return fmt.Errorf("the log in %s holds another job than the one configured on replica %s: %s; every replica "+
			"needs the same settings, data and model; a replicated log is never overwritten, so to start over, give "+
			"every replica new output and state directories", dir, o.node.ID(), diff)
	case failure != nil:
		return fmt.Errorf("state directory %s %w, which failed at step %d (%s): %s",
			dir, ErrOtherState, failure.Step, failure.Reason, diff)
	}
	return fmt.Errorf("state directory %s %w: %s", dir, ErrOtherState, diff)
}
