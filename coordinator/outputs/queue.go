package outputs

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/policy"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/sleep"
)

// loadGrace is how long a slow load may delay the outputs of other jobs.
const loadGrace = 30 * time.Second

// unavailableRetry is how often an idle recorder retries ended jobs whose files were unavailable.
const unavailableRetry = 30 * time.Second

// errPostponed cancels a load that has exceeded loadGrace.
var errPostponed = errors.New("its files are still loading and another job is waiting")

// JobLoader loads the model and data of queued jobs. See [job.Cache] for the contract.
type JobLoader interface {
	Load(ctx context.Context, id, name string, request []byte) (*job.Handle, error)
	Loaded() *job.Handle
}

// CheckMode returns an error if the log was created for a standalone job and is now opened for a
// queue, or vice versa.
func CheckMode(n *replica.Node, p policy.Policy, stateDir string) error {
	var q fsm.Queued
	var found bool
	n.View(func(m *fsm.Machine) {
		q = m.Request()
		found = m.Started()
		if !found && len(m.Queue()) > 0 {
			q = m.Queue()[0]
			found = true
		}
	})

	standalone := string(q.Request) == fsm.StandaloneRequest
	switch {
	case standalone && !p.OwnJob:
		return fault.Permanent(
			fmt.Errorf("state directory %s belongs to a standalone job; use another one for a queue", stateDir))
	case found && !standalone && p.OwnJob:
		return fault.Permanent(
			fmt.Errorf("state directory %s belongs to a job queue; use another one for this job", stateDir))
	}

	return nil
}

// Record writes the outputs of each started job, in order.
//
// For a standalone job, it returns when the job ends: nil if it finished, or a [*FailedError]. In
// queue mode, it runs until ctx is canceled or the disk fails. Jobs that cannot be recorded on this
// replica are skipped, and jobs that load slowly are postponed.
func Record(ctx context.Context, o Options, cache JobLoader) error {
	changes := o.Node.Changes()
	done, err := openRecorded(filepath.Join(o.StateDir, "recorded.json"))
	if err != nil {
		return err
	}

	o.Settled.Add(done.ids...)
	if err := AwaitReplay(ctx, o.Node); err != nil {
		return err
	}

	var unavailable []string // These skipped jobs are tried again when retry fires.
	var retry <-chan time.Time
	for {
		next, err := nextToRecord(o, done)
		if err != nil {
			return err
		}

		if next.ID == "" {
			select {
			case <-changes:
				continue
			case <-retry:
				for _, id := range unavailable {
					delete(done.skipped, id)
				}
				unavailable = nil
				continue
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}

		jobOptions := o
		jobOptions.Dir = o.Policy.OutputDir(o.Dir, next.Name)
		err = recordJob(ctx, jobOptions, next, done, cache, changes)
		if o.Policy.Exits {
			o.Settled.Add(next.ID)
			return err
		}

		var failed *FailedError
		switch {
		case err == nil:
			o.Logger.Info("job finished", "job", next.Name, "out", jobOptions.Dir)
		case errors.As(err, &failed):
			o.Logger.Error("job failed", "job", next.Name, "step", failed.Step, "reason", failed.Reason)
		case errors.Is(err, errCancelled):
			o.Logger.Info("job cancelled", "job", next.Name)
		case errors.Is(err, errPostponed):
			o.Logger.Warn("job outputs postponed; check the storage that holds its model and data",
				"job", next.Name, "reason", err)
			done.postponed[next.ID] = true
			continue
		case ctx.Err() != nil || isDiskError(err):
			return err
		case isRequeued(o.Node, next):
			continue // It is recorded when it starts again.
		default:
			o.Logger.Error("job not recorded on this replica; other replicas may have its outputs",
				"job", next.Name, "reason", err)
			done.skipped[next.ID] = true // It is retried after a restart.
			if job.IsUnavailable(err) {
				unavailable = append(unavailable, next.ID)
				retry = time.After(unavailableRetry)
			}
			o.Settled.Add(next.ID)
			continue
		}

		if err := done.add(next.ID, o.Node); err != nil {
			return err
		}
		o.Settled.Add(next.ID)
	}
}

// replayGrace bounds a replica's wait for log replay, because the log's tail is applied only once a
// leader has committed it.
const replayGrace = 3 * time.Second

// AwaitReplay waits for log replay, so that the caller does not mistake an old step for the last.
func AwaitReplay(ctx context.Context, n *replica.Node) error {
	changes := n.Changes()
	for !n.Replayed() {
		select {
		case <-changes:
		case <-time.After(replayGrace):
			if !n.Alone() && n.Status().Started {
				return nil
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// recordJob loads a job and writes its outputs until it ends.
func recordJob(
	ctx context.Context,
	o Options,
	q fsm.Queued,
	done *recorded,
	cache JobLoader,
	changes <-chan struct{},
) error {
	if rel, err := filepath.Rel(o.Dir, o.StateDir); err == nil && filepath.IsLocal(rel) && !o.Policy.OwnJob {
		return fmt.Errorf("its output directory %s contains the state directory", o.Dir)
	}

	// The job must stay loaded after ctx is canceled, until its outputs are written.
	loaded, release := context.WithCancelCause(context.WithoutCancel(ctx))
	defer release(nil)

	stop := context.AfterFunc(ctx, func() { release(context.Cause(ctx)) })
	j, err := loadOrPostpone(loaded, release, o, q, done, cache, changes)
	stop()
	if err != nil {
		return err
	}

	r := &recorder{opts: o, job: j, changes: changes}
	return r.run(ctx)
}

// loadOrPostpone loads a job, unless it is canceled or postponed first. abandon must cancel ctx.
func loadOrPostpone(
	ctx context.Context,
	abandon context.CancelCauseFunc,
	o Options,
	q fsm.Queued,
	done *recorded,
	cache JobLoader,
	changes <-chan struct{},
) (*job.Handle, error) {
	type loaded struct {
		job *job.Handle
		err error
	}
	result := make(chan loaded, 1)
	go func() {
		j, err := loadWhileRunning(ctx, o.Node, q, cache)
		result <- loaded{j, err}
	}()

	grace := time.After(loadGrace)
	mayPostpone := done.postponed[q.ID]
	waits := func(other fsm.Queued) bool { return other.ID != q.ID && !done.postponed[other.ID] }
	for {
		select {
		case l := <-result:
			return l.job, l.err
		case <-grace:
			mayPostpone = true
		case <-changes:
		}

		o.Node.View(func(m *fsm.Machine) {
			for _, e := range m.Ended() {
				if e.ID == q.ID && e.Status == fsm.Cancelled {
					abandon(errCancelled)
				}
			}
		})

		if mayPostpone && slices.ContainsFunc(done.pending(o.Node), waits) {
			abandon(errPostponed)
		}
	}
}

// loadWhileRunning loads a job, and retries as long as it is running and its files are unavailable.
func loadWhileRunning(ctx context.Context, n *replica.Node, q fsm.Queued, cache JobLoader) (*job.Handle, error) {
	running := func() bool {
		s := n.Status()
		return s.JobID == q.ID && !s.Over
	}
	cached := func() bool {
		j := cache.Loaded()
		return j != nil && j.ID == q.ID
	}

	for attempt := 1; ; attempt++ {
		j, err := cache.Load(ctx, q.ID, q.Name, q.Request)
		if !job.IsUnavailable(err) || !running() {
			return j, err
		}

		retryAt := time.Now().Add(job.RetryDelay(attempt))
		for time.Now().Before(retryAt) && running() && !cached() {
			if err := sleep.For(ctx, 100*time.Millisecond); err != nil {
				return nil, err
			}
		}
	}
}

// isRequeued reports whether a job has returned to the queue, because it was overtaken or resumed.
func isRequeued(n *replica.Node, q fsm.Queued) (found bool) {
	n.View(func(m *fsm.Machine) {
		found = slices.ContainsFunc(m.Queue(), func(o fsm.Queued) bool { return o.Name == q.Name })
	})
	return found
}

// isDiskError reports whether the output disk has failed, rather than the storage of the inputs.
func isDiskError(err error) bool { return fault.IsDisk(err) && !job.IsUnavailable(err) }

// nextToRecord returns the first started job whose outputs are incomplete, or the zero value. Jobs
// that an earlier process completed are added to done.
func nextToRecord(o Options, done *recorded) (next fsm.Queued, err error) {
	pending := done.pending(o.Node)
	if err := CheckMode(o.Node, o.Policy, o.StateDir); err != nil {
		return next, err
	}

	for _, q := range pending {
		if o.Policy.OwnJob {
			return q, nil // A standalone job rewrites its outputs on every start.
		}
		// If job.json is unreadable, the recorder rewrites it or reports the error.
		if complete, err := IsRecorded(filepath.Join(o.Dir, q.Name), q.ID); err != nil || !complete {
			return q, nil
		}
		if err := done.add(q.ID, o.Node); err != nil {
			return next, err
		}
		o.Settled.Add(q.ID)
	}

	return next, nil
}
