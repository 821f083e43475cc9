package coordinator

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/injected"
	"github.com/dptune/dpt/internal/redact"
)

// The leader's part in the queue: jobs run one after another on the same workers, which keep what
// they have loaded.

// loadedJob is one of the queue's jobs, read from its files.
type loadedJob struct {
	queued fsm.Queued
	job    *job.Job
	err    error
}

// errAbandoned ends the loading of a job that is not the next one any more.
var errAbandoned = errors.New("it is not the job's turn any more")

// runsLoggedJob reports whether the log still runs the job at hand.
func (c *controller) runsLoggedJob() bool {
	s := c.node.Status()
	return c.job != nil && s.JobID == c.jobID && !s.Over
}

// advanceQueue ends the run of a job that is over, and loads the next one.
func (c *controller) advanceQueue() {
	if c.failed != nil || c.deposed != nil {
		return
	}
	if c.job != nil {
		if c.runsLoggedJob() {
			return
		}
		c.endRun()
	}
	q, _ := c.nextJob()
	if c.loading != "" && c.loading != q.ID {
		c.abandon() // the job was cancelled or overtaken
	}
	if c.loading != "" || c.inFlight > 0 || q.ID == "" {
		return
	}
	c.loading = q.ID
	ctx, abandon := context.WithCancelCause(c.life)
	c.abandon = func() { abandon(errAbandoned) }
	c.loads.Go(func() {
		defer abandon(nil)
		j, err := c.cache.Load(ctx, q.ID, q.Name, q.Request)
		select {
		case c.events <- event{loaded: &loadedJob{queued: q, job: j, err: err}}:
		case <-c.life.Done():
		}
	})
}

// nextJob is the job that the log runs, else the first that waits.
func (c *controller) nextJob() (q fsm.Queued, running bool) {
	c.node.View(func(m *fsm.Machine) {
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
func (c *controller) onLoaded(l *loadedJob) {
	c.loading = ""
	if c.life.Err() != nil {
		return // this replica stops or is deposed, which may have cut the loading short
	}
	q, running := c.nextJob()
	if running && l.err == nil && q.ID == l.queued.ID && !injected.Enabled(injected.SkipFileComparison) {
		l.err = c.checkSameJob(l.job)
	}
	switch {
	case q.ID != l.queued.ID || errors.Is(l.err, errAbandoned):
		c.cache.Survived(l.queued.ID) // its turn may come again
	case l.err != nil && running:
		s := c.node.Status()
		reason := clipReason(fmt.Sprintf("replica %s leads now and cannot go on with it: %s",
			c.node.ID(), redact.Message(l.err)))
		c.logger.Error("job cannot go on", "job", q.Name, "reason", l.err)
		c.propose(&applied{entry: jobFailed(s.Step, reason)})
	case l.err != nil:
		c.refuseJob(q, l.err)
	case running:
		c.startRun(l.job)
	default:
		if err := c.checkOutputDir(q); err != nil {
			c.refuseJob(q, err)
			return
		}
		e, err := jobStarted(l.job, c.cfg.Storage.inline())
		if err != nil {
			c.refuseJob(q, err)
			return
		}
		c.propose(&applied{entry: e, job: l.job})
	}
}

// onStartRejected fails a job whose start the log has rejected, or it would be started again and
// again. It is no fault of the job's that a user's call has come first.
func (c *controller) onStartRejected(j *job.Job, why error) {
	c.cache.Survived(j.ID)
	if q, running := c.nextJob(); q.ID == j.ID && !running && !errors.Is(why, fsm.ErrNotNext) {
		c.refuseJob(q, why)
	}
}

// checkOutputDir refuses a job whose name is that of a directory with another job's outputs, as one
// of an earlier queue may have left it.
func (c *controller) checkOutputDir(q fsm.Queued) error {
	dir := filepath.Join(c.cfg.Out, q.Name)
	other, err := outputs.OtherOwner(dir, q.ID)
	if err == nil && other != nil {
		err = fmt.Errorf("output directory %s holds another job's outputs", dir)
	}
	if err == nil || c.cfg.Overwrite {
		return nil
	}
	return fmt.Errorf("job %s: %w; move it away, or submit the job under another name", q.Name, err)
}

// refuseJob fails a job that waits and cannot start. The log says all of why, the job's status does
// not quote files.
func (c *controller) refuseJob(q fsm.Queued, why error) {
	c.logger.Error("job cannot start", "job", q.Name, "reason", why)
	if injected.Enabled(injected.ExitOnInvalidJob) {
		c.failed = why
	}
	c.propose(&applied{entry: jobCancelled(q.ID, redact.Message(why))})
}

// checkSameJob refuses to go on with a job from other data, or another model, than it was started
// with.
func (c *controller) checkSameJob(j *job.Job) (err error) {
	var diff string
	c.node.View(func(m *fsm.Machine) { diff, err = job.DiffSpec(m.Spec(), j.Spec) })
	if err == nil && diff != "" {
		err = fmt.Errorf("its files differ from those that it was started with: %s", diff)
	}
	return err
}

// startRun takes up a job that the log runs, and tells the workers.
func (c *controller) startRun(j *job.Job) {
	c.run = newRun(j, c.node)
	c.cache.Survived(j.ID)
	c.logger.Info("job started",
		"job", j.ID, "task", j.Spec.Task, "method", j.Spec.Method, "steps", j.Spec.Steps)
	c.welcomeAll()
}

// endRun forgets a job that is over; its workers wait for the next.
func (c *controller) endRun() {
	c.run = newRun(nil, c.node)
	c.roster.unready()
	c.welcomeAll()
}

func (c *controller) welcomeAll() {
	for _, s := range c.roster.sessions {
		c.welcome(s)
	}
}
