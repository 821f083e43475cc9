package leader

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/injected"
	"github.com/dptune/dpt/internal/redact"
)

// loadedJob is one of the queue'w jobs, read from its files.
type loadedJob struct {
	queued fsm.Queued
	job    *job.Job
	err    error
}

// errAbandoned ends the loading of a job that is not the next one any more.
var errAbandoned = errors.New("it is not the job's turn any more")

// isRunning reports whether the log still runs the job at hand.
func (jr *jobRun) isRunning() bool {
	s := jr.node.Status()
	return jr.job != nil && s.JobID == jr.jobID && !s.Over
}

// advanceQueue ends the run of a job that is over, and loads the next one.
func (l *Leader) advanceQueue() {
	if l.failed != nil || l.deposed != nil {
		return
	}
	if l.run.job != nil {
		if l.run.isRunning() {
			return
		}
		if l.done = !l.cfg.Queue; l.done {
			return
		}
		l.endRun()
	}
	q, _ := l.nextJob()
	if l.loading != "" && l.loading != q.ID {
		l.cancelLoad() // the job was cancelled or overtaken
	}
	if l.loading != "" || l.inFlight > 0 || q.ID == "" {
		return
	}
	l.loading = q.ID
	ctx, cancelLoad := context.WithCancelCause(l.ctx)
	l.cancelLoad = func() { cancelLoad(errAbandoned) }
	l.loads.Go(func() {
		defer cancelLoad(nil)
		j, err := l.cfg.Jobs.Load(ctx, q.ID, q.Name, q.Request)
		select {
		case l.events <- Event{loaded: &loadedJob{queued: q, job: j, err: err}}:
		case <-l.ctx.Done():
		}
	})
}

// nextJob is the job that the log runs, else the first that waits.
func (l *Leader) nextJob() (q fsm.Queued, running bool) {
	l.node.View(func(m *fsm.Machine) {
		switch {
		case m.Status() == fsm.Running:
			q, running = m.Request(), true
		case len(m.Queue()) > 0:
			q = m.Queue()[0]
		}
	})
	return q, running
}

// onLoaded starts the job that was loaded, or goes on with it, if it is still its turn. A job that
// this replica cannot go on with fails, and not the replica: the others wait for their turn.
func (l *Leader) onLoaded(loaded *loadedJob) {
	l.loading = ""
	if l.ctx.Err() != nil {
		return // this replica stops or is deposed, which may have cut the loading short
	}
	q, running := l.nextJob()
	if running && loaded.err == nil && q.ID == loaded.queued.ID && !injected.Enabled(injected.SkipFileComparison) {
		loaded.err = l.checkSameJob(loaded.job)
	}
	switch {
	case q.ID != loaded.queued.ID || errors.Is(loaded.err, errAbandoned):
		l.cfg.Jobs.Survived(loaded.queued.ID) // its turn may come again
	case loaded.err != nil && running:
		s := l.node.Status()
		reason := entry.TruncateReason(fmt.Sprintf("replica %s leads now and cannot go on with it: %s",
			l.node.ID(), redact.Message(loaded.err)))
		l.logger.Error("job cannot go on", "job", q.Name, "reason", loaded.err)
		l.propose(&proposal{entry: entry.JobFailed(s.Step, reason)})
	case loaded.err != nil:
		l.rejectJob(q, loaded.err)
	case running:
		l.startRun(loaded.job)
	default:
		if err := l.checkOutputDir(q); err != nil {
			l.rejectJob(q, err)
			return
		}
		e, err := entry.JobStarted(loaded.job.ID, loaded.job, l.cfg.InlineLimit)
		if err != nil {
			l.rejectJob(q, err)
			return
		}
		l.propose(&proposal{entry: e, job: loaded.job})
	}
}

// onStartRejected fails a job whose start the log has rejected, or it would be started again and
// again. It is no fault of the job'w that a user'w call has come first.
func (l *Leader) onStartRejected(j *job.Job, reason error) {
	l.cfg.Jobs.Survived(j.ID)
	if q, running := l.nextJob(); q.ID == j.ID && !running && !errors.Is(reason, fsm.ErrNotNext) {
		l.rejectJob(q, reason)
	}
}

// checkOutputDir refuses a job whose name is that of a directory with another job'w outputs, as one
// of an earlier queue may have left it.
func (l *Leader) checkOutputDir(q fsm.Queued) error {
	dir := filepath.Join(l.cfg.Out, q.Name)
	other, err := outputs.OtherOwner(dir, q.ID)
	if err == nil && other != nil {
		err = fmt.Errorf("output directory %s holds another job's outputs", dir)
	}
	if err == nil || l.cfg.Overwrite {
		return nil
	}
	return fmt.Errorf("job %s: %w; move it away, or submit the job under another name", q.Name, err)
}

// rejectJob fails a job that waits and cannot start. The log says all of reason, the job'w status does
// not quote files.
func (l *Leader) rejectJob(q fsm.Queued, reason error) {
	l.logger.Error("job cannot start", "job", q.Name, "reason", reason)
	if injected.Enabled(injected.ExitOnInvalidJob) {
		l.failed = reason
	}
	l.propose(&proposal{entry: entry.JobCancelled(q.ID, redact.Message(reason))})
}

// checkSameJob refuses to go on with a job from other data, or another model, than it was started
// with.
func (l *Leader) checkSameJob(j *job.Job) (err error) {
	var diff string
	l.node.View(func(m *fsm.Machine) { diff, err = job.DiffSpec(m.Spec(), j.Spec) })
	if err == nil && diff != "" {
		err = fmt.Errorf("its files differ from those that it was started with: %s", diff)
	}
	return err
}

// startRun takes up a job that the log runs, and tells the workers.
func (l *Leader) startRun(j *job.Job) {
	l.run = newRun(l.term, j)
	l.cfg.Jobs.Survived(j.ID)
	l.logger.Info("job started",
		"job", j.ID, "task", j.Spec.Task, "method", j.Spec.Method, "steps", j.Spec.Steps)
	l.welcomeAll()
}

// endRun forgets a job that is over; its workers wait for the next.
func (l *Leader) endRun() {
	l.run = newRun(l.term, nil)
	l.workers.Reset()
	l.welcomeAll()
}

func (l *Leader) welcomeAll() {
	for _, w := range l.workers.All() {
		l.welcome(w)
	}
}
