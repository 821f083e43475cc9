package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

// Checkpoint returns the read-only state of a queued job that has run before, or nil.
func (q Queued) Checkpoint() *Machine { return q.checkpoint }

// withCheckpoint returns q with the job state of m as its checkpoint.
func withCheckpoint(q Queued, m Machine) Queued {
	m.request = q
	m.job = proto.CloneOf(m.job)
	m.job.JobId = q.ID
	m.queue = nil
	m.ended = nil
	m.replicas = nil
	m.tokens = nil
	m.offer = nil
	m.finished = false
	m.cancelled = false
	m.failure = nil
	q.checkpoint = &m

	return q
}

// resumeJob moves an ended job to the end of the queue.
func resumeJob(m *Machine, e *fsmpb.JobResumed) error {
	i := slices.IndexFunc(m.ended, func(o *Summary) bool { return o.ID == e.JobId })
	switch {
	case i < 0:
		return reject("resume job %s: no such job has ended", e.JobId)
	case len(e.Request) == 0 || len(e.Request) > maxRequest:
		return reject("resume job %s with settings of %d bytes, want 1 to %d", e.JobId, len(e.Request), maxRequest)
	case len(m.queue) >= maxQueued:
		return reject("resume job %s: the queue is full (%d jobs)", e.JobId, maxQueued)
	case !hasRoom(m, e.Request):
		return reject("resume job %s: the queue is full (%d bytes of large settings)", e.JobId, largeBudget)
	}

	ended := *m.ended[i]
	ended.ResumedAs = ids.ResumedID(cmp.Or(ended.ResumedAs, ended.ID))
	q := Queued{ID: ended.ResumedAs, Name: ended.Name, Request: e.Request}
	switch {
	case ended.archive != nil:
		q = withCheckpoint(q, *ended.archive)
		q.resumes = &ended
		if c := q.checkpoint; ended.Status == Finished && c.Exhausted() {
			c.patienceFrom = len(c.evaluations) // Otherwise the extension would stop immediately.
		}
	case ended.Step > 0:
		return reject("only the last %d jobs keep their state; submit job %s under another name", keptArchives, q.Name)
	}

	m.ended = slices.Delete(slices.Clone(m.ended), i, i+1)
	m.queue = append(slices.Clip(m.queue), q)
	return nil
}

// notResumed returns an ended job after an attempt to resume it was canceled or, with a reason,
// refused. Its outputs are still those of its former ID and status.
func notResumed(ended Summary, reason string) *Summary {
	if reason == "" && ended.Status == Finished {
		reason = "the extension was canceled" // Otherwise a client that waits for it would see a success.
	}
	if reason != "" {
		ended.Reason = "it could not be resumed: " + reason
	}
	return &ended
}
