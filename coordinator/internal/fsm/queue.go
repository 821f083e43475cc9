package fsm

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

const (
	// maxQueued limits the length of the queue.
	maxQueued = 4096
	// maxNameLength bounds a job's name and its id, in bytes.
	maxNameLength = 256
	// maxRequest bounds a job's settings, in bytes.
	maxRequest = 2 << 20
	// A job whose settings exceed smallRequest bytes, typically because of its labels, is large. The
	// large queued jobs and the large ended jobs each share largeBudget bytes, which bounds snapshots.
	smallRequest, largeBudget = 64 << 10, 32 << 20
	// keptArchives is the number of recently ended jobs whose full state is retained, so that a
	// lagging replica can still write their outputs.
	keptArchives = 4
	// keptEnded is the number of ended jobs whose summary is retained.
	keptEnded = 4096
)

// StandaloneRequest is the request of a job whose settings each replica receives at startup.
const StandaloneRequest = `{"standalone":true}`

// Queued is a job as it was submitted to the queue.
type Queued struct {
	ID      string
	Name    string // Chosen by the user.
	Request []byte // The submitted settings, as JSON.

	checkpoint *Machine
	resumes    *Summary // resumes is the ended job that this one continues, until it starts.
}

// Status is the state of a job in the queue.
type Status string

// Job statuses. The last three are terminal.
const (
	Waiting   Status = "queued"
	Running   Status = "running"
	Finished  Status = "finished"
	Failed    Status = "failed"
	Cancelled Status = "cancelled"
)

// Summary holds the committed facts that the status of a job reports.
type Summary struct {
	Queued
	Status      Status
	Reason      string   // The failure reason, if any.
	Step        ids.Step // The last committed step.
	TotalSteps  ids.Step
	Spec        []byte     // The resolved settings as JSON; empty if the job never ran.
	StateDigest ids.Digest // The digest of the trainer state after Step.
	Seconds     float64    // The total time of committed steps and evaluations.
	Evaluations []Evaluation
	Baselines   Baselines
	Notices     []byte // See Machine.Notices.
	// ResumedAs is the ID of the latest attempt to resume the job. If that did not start, the next one
	// still needs a new ID, because loaded jobs are cached by theirs.
	ResumedAs string

	archive *Machine
}

// Archive returns a read-only copy of the machine from when the job ended. It is nil if the job
// never ran or is not among the most recent.
func (e *Summary) Archive() *Machine { return e.archive }

// Request returns the current job as it was submitted.
func (m *Machine) Request() Queued { return m.request }

// Queue returns the queued jobs in order.
func (m *Machine) Queue() []Queued { return m.queue }

// Ended returns the ended jobs, oldest first.
func (m *Machine) Ended() []*Summary { return m.ended }

// Seconds returns the total time of the job's committed steps and evaluations.
func (m *Machine) Seconds() float64 { return m.seconds }

// Over reports whether the job has ended in any way, so that the next one may start.
func (m *Machine) Over() bool { return m.finished || m.cancelled || m.failure != nil }

// Status returns the current job's status, or "" before the first job.
func (m *Machine) Status() Status {
	switch {
	case m.job == nil:
		return ""
	case m.finished:
		return Finished
	case m.cancelled:
		return Cancelled
	case m.failure != nil:
		return Failed
	}
	return Running
}

// isNameTaken reports whether any known job has the ID or the name.
func isNameTaken(m *Machine, id, name string) bool {
	taken := func(q Queued) bool { return q.ID == id || q.Name == name }
	takenByEnded := func(e *Summary) bool { return taken(e.Queued) }
	return taken(m.request) || slices.ContainsFunc(m.queue, taken) || slices.ContainsFunc(m.ended, takenByEnded)
}

// enqueueJob adds a job to the end of the queue.
func enqueueJob(m *Machine, e *fsmpb.JobQueued) error {
	switch {
	case e.JobId == "" || len(e.JobId) > maxNameLength || e.Name == "" || len(e.Name) > maxNameLength:
		return reject("job %q of id %q, want names of 1 to %d bytes", e.Name, e.JobId, maxNameLength)
	case len(e.Request) == 0 || len(e.Request) > maxRequest:
		return reject("job %q with settings of %d bytes, want 1 to %d", e.Name, len(e.Request), maxRequest)
	case isNameTaken(m, e.JobId, e.Name):
		return reject("job %q with id %s: a job with that name or id already exists", e.Name, e.JobId)
	case len(m.queue) >= maxQueued:
		return reject("job %q: the queue is full (%d jobs)", e.Name, maxQueued)
	case !hasRoom(m, e.Request):
		return reject("job %q: the queue is full (%d bytes of large settings)", e.Name, largeBudget)
	}

	if string(e.Request) == StandaloneRequest && m.Started() {
		// A standalone job replaces its predecessor. The tokens go in the same entry, so that a machine
		// that was invited to the old job has no moment in which to read the new one's data.
		m.ended = nil
		m.tokens = nil
	}
	m.queue = append(slices.Clip(m.queue), Queued{ID: e.JobId, Name: e.Name, Request: e.Request})
	return nil
}

// hasRoom reports whether a request fits in the queue's largeBudget.
func hasRoom(m *Machine, request []byte) bool {
	total := len(request)
	for _, q := range m.queue {
		if len(q.Request) > smallRequest {
			total += len(q.Request)
		}
	}
	return len(request) <= smallRequest || total <= largeBudget
}

// cancelJob cancels a queued or running job. If the entry has a reason, the queued job fails
// instead. A resumed job that has not started again returns to the status that it had.
func cancelJob(m *Machine, e *fsmpb.JobCancelled) error {
	if len(e.Reason) > MaxFailureLength {
		return reject("cancel job %s with a reason of %d bytes, want at most %d",
			e.JobId, len(e.Reason), MaxFailureLength)
	}

	if i := slices.IndexFunc(m.queue, func(q Queued) bool { return q.ID == e.JobId }); i >= 0 {
		q := m.queue[i]
		m.queue = slices.Delete(slices.Clone(m.queue), i, i+1)
		ended := &Summary{Queued: q, Status: Cancelled, Reason: e.Reason}
		if e.Reason != "" {
			ended.Status = Failed
		}

		if q.resumes != nil {
			ended = notResumed(*q.resumes, e.Reason)
		} else if q.checkpoint != nil {
			checkpoint := *q.checkpoint
			checkpoint.cancelled = e.Reason == ""
			if !checkpoint.cancelled {
				checkpoint.failure = &Failure{Step: checkpoint.step, Reason: e.Reason}
			}
			checkpoint.archiveJob()
			ended = checkpoint.ended[0]
		}

		addEnded(m, ended)
		return nil
	}

	switch {
	case m.job == nil || m.request.ID != e.JobId || e.Reason != "":
		return reject("cancel job %s: no such job is queued or running", e.JobId)
	case m.Over():
		return reject("cancel job %s: it is %s", e.JobId, m.Status())
	}

	m.cancelled = true
	m.archiveJob()
	return nil
}

// prioritizeJob moves a job to the front of the queue.
func prioritizeJob(m *Machine, e *fsmpb.JobPrioritized) error {
	i := slices.IndexFunc(m.queue, func(q Queued) bool { return q.ID == e.JobId })
	if i < 0 {
		return reject("prioritize job %s: no such job is queued", e.JobId)
	}
	first := m.queue[i]
	others := slices.Delete(slices.Clone(m.queue), i, i+1)
	m.queue = slices.Insert(others, 0, first)
	return nil
}

// Summary summarizes the current job.
func (m *Machine) Summary() *Summary {
	e := &Summary{
		Queued:      m.request,
		Status:      m.Status(),
		Step:        m.step,
		TotalSteps:  m.TotalSteps(),
		Spec:        m.Spec(),
		StateDigest: m.stateDigest,
		Seconds:     m.seconds,
		Evaluations: m.evaluations,
		Baselines:   m.Baselines(),
		Notices:     m.Notices(),
	}

	if m.failure != nil {
		e.Reason = m.failure.Reason
	}
	return e
}

// archiveJob adds the current job to the ended jobs.
func (m *Machine) archiveJob() {
	m.offer = nil
	e := m.Summary()

	archive := *m
	archive.queue = nil
	archive.ended = nil
	archive.replicas = nil
	archive.tokens = nil
	e.archive = &archive
	addEnded(m, e)
}

// addEnded appends an ended job and enforces keptEnded, largeBudget and keptArchives. Slices
// returned by Ended remain valid.
func addEnded(m *Machine, e *Summary) {
	excess := max(0, len(m.ended)+1-keptEnded)
	m.ended = append(slices.Clip(m.ended[excess:]), e)

	largeBytes := 0
	for i, e := range slices.Backward(m.ended) {
		if len(e.Request) <= smallRequest {
			continue
		}
		largeBytes += len(e.Request) + len(e.Spec)
		if largeBytes > largeBudget && e.archive == nil {
			m.ended = slices.Delete(slices.Clone(m.ended), i, i+1)
		}
	}

	archives := 0
	for i := len(m.ended) - 1; i >= 0; i-- {
		if m.ended[i].archive == nil {
			continue
		}
		archives++
		if archives > keptArchives {
			bare := *m.ended[i]
			bare.archive = nil
			m.ended = slices.Clone(m.ended)
			m.ended[i] = &bare
			return
		}
	}
}

// dequeueJob makes a queued job the current one and reports whether it had a checkpoint. All jobs
// ahead of it must be blocked; a running one returns to the front of the queue. Generation numbers
// keep increasing across jobs.
func dequeueJob(m *Machine, e *fsmpb.JobStarted) (resumed bool, err error) {
	mayStart := func(q Queued) bool { return q.ID == e.JobId || !slices.Contains(e.Blocked, q.ID) }
	i := slices.IndexFunc(m.queue, mayStart)
	switch {
	case m.Status() == Running && !slices.Contains(e.Blocked, m.JobID()):
		return false, reject("job %s is already started", m.job.JobId)
	case i < 0:
		return false, fmt.Errorf("%w: cannot start job %s, the queue is empty", ErrNotNext, e.JobId)
	case m.queue[i].ID != e.JobId:
		return false, fmt.Errorf("%w: cannot start job %s, job %s is next", ErrNotNext, e.JobId, m.queue[i].ID)
	}

	q := m.queue[i]
	next := Machine{request: q}
	if q.checkpoint != nil {
		next = *q.checkpoint
		if total := ids.Step(e.TotalSteps); total <= next.step && total != next.TotalSteps() {
			return false, reject("job %s has %d steps, want more than the committed %d", q.ID, total, next.step)
		}
		// Readers may still hold the checkpoint.
		next.epochs = slices.Clone(next.epochs)
		next.recent = slices.Clone(next.recent)
		next.evaluations = slices.Clone(next.evaluations)
	}

	next.queue = slices.Delete(slices.Clone(m.queue), i, i+1)
	if m.Status() == Running {
		next.queue = slices.Insert(next.queue, 0, withCheckpoint(m.request, *m))
	}

	next.firstGeneration = m.generation
	next.generation = m.generation
	next.members = m.members
	next.replicas = m.replicas
	next.tokens = m.tokens
	next.ended = m.ended
	*m = next

	return q.checkpoint != nil, nil
}

func (q Queued) proto() *fsmpb.JobQueued {
	if q.ID == "" {
		return nil
	}
	return &fsmpb.JobQueued{JobId: q.ID, Name: q.Name, Request: q.Request}
}

func queuedOf(e *fsmpb.JobQueued) Queued {
	return Queued{ID: e.GetJobId(), Name: e.GetName(), Request: e.GetRequest()}
}

func (e *Summary) proto() (*fsmpb.JobEnded, error) {
	p := &fsmpb.JobEnded{
		Job:         e.Queued.proto(),
		Status:      string(e.Status),
		Reason:      e.Reason,
		Step:        int64(e.Step),
		TotalSteps:  int64(e.TotalSteps),
		Spec:        e.Spec,
		StateDigest: e.StateDigest[:],
		Seconds:     e.Seconds,
		Majority:    e.Baselines.Majority,
		Untuned:     e.Baselines.Untuned,
		Notices:     e.Notices,
		ResumedAs:   e.ResumedAs,
	}

	if e.archive != nil {
		var err error
		p.Archive, err = e.archive.Snapshot()
		if err != nil {
			return nil, err
		}
	}

	for _, v := range e.Evaluations {
		p.Evaluations = append(p.Evaluations, v.Proto())
	}
	return p, nil
}

func endedOf(p *fsmpb.JobEnded) (*Summary, error) {
	ended := &Summary{
		Queued:     queuedOf(p.Job),
		Status:     Status(p.Status),
		Reason:     p.Reason,
		Step:       ids.Step(p.Step),
		TotalSteps: ids.Step(p.TotalSteps),
		Spec:       p.Spec,
		Seconds:    p.Seconds,
		Baselines:  Baselines{Majority: p.Majority, Untuned: p.Untuned},
		Notices:    p.Notices,
		ResumedAs:  p.ResumedAs,
	}
	terminal := ended.Status == Finished || ended.Status == Failed || ended.Status == Cancelled
	if ended.ID == "" || !terminal {
		return nil, fmt.Errorf("ended job %q with status %q, want an id and finished, failed or cancelled",
			ended.ID, ended.Status)
	}

	var err error
	ended.StateDigest, err = ids.DigestOf(p.StateDigest)
	if err != nil {
		return nil, fmt.Errorf("ended job %s: %w", ended.ID, err)
	}

	for _, v := range p.Evaluations {
		ended.Evaluations = append(ended.Evaluations, evaluationOf(v))
	}

	if len(p.Archive) > 0 {
		ended.archive = New()
		if err := ended.archive.Restore(p.Archive); err != nil {
			return nil, fmt.Errorf("ended job %s: %w", ended.ID, err)
		}
		if len(ended.archive.ended) > 0 || len(ended.archive.queue) > 0 {
			return nil, fmt.Errorf("ended job %s: its archive holds jobs of its own, want none", ended.ID)
		}
	}

	return ended, nil
}
