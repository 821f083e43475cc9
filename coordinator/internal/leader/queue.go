package leader

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/injected"
	"github.com/dptune/dpt/internal/redact"
)

// blockedJob is a job whose files, hub, workers or disk space are unavailable.
type blockedJob struct {
	reason   error
	attempts int
	retryAt  time.Time
}

// errAbandoned cancels the loading of a job.
var errAbandoned = errors.New("the job is no longer first in the queue")

// errBlocked ends the generation of a blocked job, whose status gives the reason.
var errBlocked = errors.New("the job is blocked")

// isRunning reports whether this job is still running according to the log.
func (jr *jobRun) isRunning() bool {
	s := jr.node.Status()
	return jr.job != nil && s.JobID == jr.jobID && !s.Over
}

// advanceQueue retires a job that has ended and starts loading the next one.
func (l *Leader) advanceQueue() {
	if l.failed != nil || l.deposed != nil {
		return
	}

	if l.run.isRunning() {
		return
	}
	l.done = l.cfg.Policy.Exits && !l.statusCache.Starting.Load() && l.node.Status().Over
	if l.done {
		return
	}

	if l.run.job != nil && !l.cfg.Policy.Exits {
		l.unblock(l.run.jobID)
		l.scannedAt = time.Now()
		l.endRun()
	}

	q, _ := l.nextJob()
	if q.ID == "" {
		l.scannedAt = time.Now()
	}
	if l.loading != "" && l.loading != q.ID {
		l.endJob() // The job was canceled or another was prioritized.
	}

	// A JobStarted in flight has not removed its job from the queue yet. Without waiting for it, the
	// leader would load and start that job a second time.
	if l.run.job != nil || l.loading != "" || l.inFlight > 0 || q.ID == "" {
		return
	}

	l.loading = q.ID
	l.endJob()
	ctx, cancel := context.WithCancelCause(l.life)
	l.ctx = ctx
	l.endJob = func() { cancel(errAbandoned) }
	l.background(func() func() {
		j, err := l.cfg.Jobs.Load(ctx, q.ID, q.Name, q.Request)
		return func() { l.onLoaded(q.ID, j, err) }
	})
}

// nextJob returns the running job, or else the first queued one, skipping blocked jobs.
func (l *Leader) nextJob() (q fsm.Queued, running bool) {
	runnable := func(q fsm.Queued) bool { return !l.blocked[q.ID].retryAt.After(l.scannedAt) }
	l.node.View(func(m *fsm.Machine) {
		if m.Status() == fsm.Running && runnable(m.Request()) {
			q = m.Request()
			running = true
		} else if i := slices.IndexFunc(m.Queue(), runnable); i >= 0 {
			q = m.Queue()[i]
		}
	})
	return q, running
}

// block schedules another attempt to load a job, and lets the others overtake it meanwhile.
func (l *Leader) block(q fsm.Queued, reason error) {
	l.endJob()
	attempts := l.blocked[q.ID].attempts + 1
	l.blocked[q.ID] = blockedJob{reason: reason, attempts: attempts, retryAt: time.Now().Add(job.RetryDelay(attempts))}
	l.statusCache.Blocked.Store(q.ID, "blocked: "+entry.TruncateReason(redact.Message(reason)))
	l.logger.Warn("job blocked; retrying", "job", q.Name, "after", job.RetryDelay(attempts), "reason", reason)
}

// blockRun blocks the running job and releases its workers. It does nothing for a standalone job,
// which keeps retrying, or while a generation or a proposal is in progress.
func (l *Leader) blockRun(reason error) {
	if l.cfg.Policy.StopsOnFailure || l.run.gen != nil || l.inFlight > 0 {
		return
	}
	var q fsm.Queued
	l.node.View(func(m *fsm.Machine) { q = m.Request() })
	l.block(q, reason)
	l.endRun()
}

func (l *Leader) unblock(id string) {
	delete(l.blocked, id)
	l.statusCache.Blocked.Delete(id)
}

// onLoaded starts or resumes a loaded job if it is still next. A load error blocks or fails only
// that job, so that the queue continues.
func (l *Leader) onLoaded(id string, j *job.Handle, err error) {
	l.loading = ""
	if l.life.Err() != nil {
		return // The term is ending, which may have interrupted the load.
	}

	// Loading takes time, during which a client may have canceled the job or put another before it.
	q, running := l.nextJob()
	switch {
	case q.ID != id || l.ctx.Err() != nil:
		l.endJob() // The job may be loaded again later.
	case err != nil && l.cfg.Policy.StopsOnFailure:
		l.failed = err
	case job.IsUnavailable(err):
		l.block(q, err)
		if injected.Enabled(injected.ExitOnInvalidJob) {
			l.failed = err
		}
	case err != nil && running:
		s := l.node.Status()
		reason := entry.TruncateReason(fmt.Sprintf("the new leader %s cannot resume the job: %s",
			l.node.ID(), redact.Message(err)))
		l.logger.Error("job cannot resume", "job", q.Name, "reason", err)
		l.propose(&proposal{entry: entry.JobFailed(s.Step, reason)})
	case err != nil:
		l.rejectJob(q, err)
	default:
		l.admit(q, j, running)
	}
}

// admit starts or resumes a loaded job, or blocks it until there is disk space for it.
func (l *Leader) admit(q fsm.Queued, j *job.Handle, running bool) {
	switch err := l.cfg.Volumes.Admit(j.Spec); {
	case err != nil:
		l.block(q, err)
	case running:
		l.startRun(j)
	default:
		l.proposeStart(q, j)
	}
}

// proposeStart starts a queued job, unless another job's outputs or a user's files are in its way.
func (l *Leader) proposeStart(q fsm.Queued, j *job.Handle) {
	e, err := entry.JobStarted(q.ID, j, l.cfg.InlineLimit)
	dir := l.cfg.Policy.OutputDir(l.cfg.Out, q.Name)
	if err == nil && !l.cfg.Overwrite {
		err = outputs.CheckOwner(dir, q.ID)
		if errors.Is(err, outputs.ErrOtherOutputs) && !l.cfg.Policy.OwnJob {
			err = fmt.Errorf("%w; move it away, or submit the job under another name", err)
		}
	}
	if err == nil {
		err = outputs.CheckFiles(dir, j)
	}

	_, unreadable := errors.AsType[*fs.PathError](err)
	switch {
	case err == nil:
		e.GetJobStarted().Blocked = slices.Sorted(maps.Keys(l.blocked))
		l.propose(&proposal{entry: e, job: j})
	case l.cfg.Policy.StopsOnFailure:
		l.failed = err
	case unreadable || job.IsEnvironmental(err):
		l.block(q, err)
	default:
		l.rejectJob(q, fmt.Errorf("job %s: %w", q.Name, err))
	}
}

// onStartRejected fails a job whose start entry was rejected, to avoid retrying forever, unless a
// client merely reordered the queue.
func (l *Leader) onStartRejected(j *job.Handle, reason error) {
	l.endJob()
	if q, running := l.nextJob(); q.ID == j.ID && !running && !errors.Is(reason, fsm.ErrNotNext) {
		l.rejectJob(q, reason)
	}
}

// rejectJob fails a queued job that cannot start. File contents are redacted from the job's status
// but not from the local log.
func (l *Leader) rejectJob(q fsm.Queued, reason error) {
	if l.cfg.Policy.StopsOnFailure {
		l.failed = reason
		return
	}

	l.endJob()
	l.logger.Error("job cannot start", "job", q.Name, "reason", reason)
	if injected.Enabled(injected.ExitOnInvalidJob) {
		l.failed = reason
	}
	l.propose(&proposal{entry: entry.JobCancelled(q.ID, redact.Message(reason))})
}

// startRun makes j the current job and announces it to the workers.
func (l *Leader) startRun(j *job.Handle) {
	l.run = newRun(l.term, j)
	l.statusCache.LastStep.Store(time.Now())
	if !errors.Is(l.blocked[j.ID].reason, errIncompatible) { // Otherwise it takes a generation to unblock it.
		l.unblock(j.ID)
	}
	l.logger.Debug("job started", "job", j.ID)
	l.welcomeAll()
}

// endRun discards the current job's state and tells the workers to wait.
func (l *Leader) endRun() {
	l.run.endGeneration(retired, errors.New("the job has ended"))
	l.endJob()
	l.run = newRun(l.term, nil)
	l.workers.Reset()
	l.welcomeAll()
}

func (l *Leader) welcomeAll() {
	for _, w := range l.workers.All() {
		l.welcome(w)
	}
}
