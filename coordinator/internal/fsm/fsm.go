// Package fsm implements a training job as a replicated state machine.
//
// The machine is pure. Time, randomness and I/O enter only through log entries, so replicas that
// apply the same entries hold identical state. An invalid entry, such as a step from an ended
// generation, is rejected deterministically and changes nothing. The entries are:
//
//	JobStarted            starts the job with its settings and initial state
//	JobResumed            continues the job from its committed state, possibly with more steps
//	GenerationStarted     forms a new group that resumes from the committed step
//	StateOffered          asks the replicas to download a large trainer state
//	StepCommitted         commits a step and the resulting trainer state
//	EvaluationCommitted   records an evaluation of the committed state
//	JobFinished           ends the job after its last step, or by early stopping
//	JobFailed             ends the job with a permanent failure
//	CoordinatorJoined     records the address at which a replica accepts workers
//	TokenCreated          stores the digest and expiry of a join token
//	TokenRevoked          invalidates a join token
//	EventsOnly            carries only events, which any entry of a running job may have
//
// Any error other than a rejection, such as a checksum mismatch or an unknown field, is fatal to
// the replica, because skipping an entry would make it diverge.
//
// A Machine is not safe for concurrent use.
package fsm

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

// snapshotVersion changes when an older build would misread a snapshot.
const snapshotVersion = 2

// recentSteps is the number of step records retained. A restarted replica uses them to fill in
// metrics.jsonl. One that falls further behind has a gap in that file, but loses nothing else.
const recentSteps = 4096

// MaxFailureLength is the maximum length of a failure reason, in bytes.
const MaxFailureLength = 4096

// maxCoordinators limits the number of stored replica addresses.
const maxCoordinators = 64

// ErrRejected is wrapped by all errors that reject an entry.
var ErrRejected = errors.New("entry rejected")

func reject(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRejected, fmt.Sprintf(format, args...))
}

// Machine is the replicated state. Its fields are grouped by the entries that write them.
type Machine struct {
	// Written by JobStarted and JobResumed.
	job             *fsmpb.JobStarted // The settings without the state; nil before the job starts.
	firstGeneration ids.Generation    // The last generation before that entry.

	// Written by GenerationStarted.
	generation ids.Generation
	members    []Member // By rank.
	numerics   string   // Identical for all generations of a job.
	mixedFrom  ids.Step // The first step of the first generation with another class, or 0.

	// Written by JobStarted and StepCommitted.
	step        ids.Step
	state       []byte // Nil if the state is a blob.
	stateDigest ids.Digest
	stateSize   int64        // The blob size in bytes, or 0 for an inline state.
	history     ids.Digest   // A hash chain over the spec and each (step, batch digest, state digest).
	epochs      []EpochStat  // Training loss by epoch.
	recent      []StepRecord // The last recentSteps steps, oldest first.

	// Written by StateOffered; cleared when the step is committed or the generation or job ends.
	offer *Offer

	// Written by EvaluationCommitted.
	untuned     *Evaluation
	evaluations []Evaluation
	best        *Best   // The winner of the periodic evaluations; nil before the first.
	initial     *Best   // The state of step 0, without a score; nil unless it was evaluated on a sample.
	previous    *Best   // The result from before an extension, without a score; nil while that is best.
	seconds     float64 // Total evaluation time, plus step time from StepCommitted.

	// Written by JobFinished and JobFailed, and cleared by JobResumed. At most one is set.
	finished bool
	failure  *Failure

	// Written by JobResumed.
	patienceFrom int     // The number of evaluations that early stopping no longer counts.
	extendedFrom []int64 // The total steps before each extension.

	// Written by any entry of a running job, and cleared by JobStarted.
	events []Event

	// Written by CoordinatorJoined: the address for workers, by replica id.
	replicas map[string]string

	// Written by TokenCreated and TokenRevoked.
	tokens []Token // Oldest first.
}

// New returns an empty machine.
func New() *Machine { return &Machine{} }

// Started reports whether the job has started.
func (m *Machine) Started() bool { return m.job != nil }

// JobID returns the ID of the job, or "" before it starts.
func (m *Machine) JobID() string { return m.job.GetJobId() }

// Spec returns the job's resolved settings as canonical JSON.
func (m *Machine) Spec() []byte { return m.job.GetSpec() }

// TotalSteps returns the job's planned number of steps.
func (m *Machine) TotalSteps() ids.Step { return ids.Step(m.job.GetTotalSteps()) }

// ExtendedFrom returns the total steps that the job had before each of its extensions.
func (m *Machine) ExtendedFrom() []int64 { return m.extendedFrom }

// Step returns the number of committed steps.
func (m *Machine) Step() ids.Step { return m.step }

// State returns the committed trainer state, or nil if it is a blob. The caller must not modify it.
func (m *Machine) State() []byte { return m.state }

// Blob identifies the committed trainer state. It is the zero value if the state is inline.
func (m *Machine) Blob() ids.Blob {
	if m.stateSize == 0 {
		return ids.Blob{}
	}
	return ids.Blob{Digest: m.stateDigest, Size: m.stateSize}
}

// Offered returns the pending offer, or nil.
func (m *Machine) Offered() *Offer { return m.offer }

// Blobs lists the blobs that a replica must keep: the committed ones and the offered one.
func (m *Machine) Blobs() []ids.Blob {
	// An offered blob is not committed yet, but the leader counts this replica's copy toward the
	// majority. Deleting it now could leave a committed step without its state.
	list := m.CommittedBlobs()
	if m.offer != nil && !slices.Contains(list, m.offer.Blob) {
		list = append(list, m.offer.Blob)
	}
	return list
}

// CommittedBlobs lists the blobs of the current state and of those that may become the result.
func (m *Machine) CommittedBlobs() []ids.Blob { return m.blobsFrom(0) }

// TrainedBlobs is CommittedBlobs without the state of step 0, which follows from the job's settings.
func (m *Machine) TrainedBlobs() []ids.Blob { return m.blobsFrom(1) }

// blobsFrom lists the committed blobs of the given step and later ones.
func (m *Machine) blobsFrom(first ids.Step) (list []ids.Blob) {
	current := &Best{Step: m.step, Blob: m.Blob()}
	for _, kept := range []*Best{current, m.best, m.initial, m.previous} {
		if kept != nil && kept.Step >= first && kept.Blob.Size > 0 && !slices.Contains(list, kept.Blob) {
			list = append(list, kept.Blob)
		}
	}
	return list
}

// StateDigest returns the BLAKE3 of the committed trainer state.
func (m *Machine) StateDigest() ids.Digest { return m.stateDigest }

// History chains every committed step's batch and state digests: two runs with the same history saw
// the same batches in the same order and held the same state after each. The chain starts with the
// spec, which includes the model's path, so identical runs differ if their models' paths do.
//
// In an entry with sparse digests, the loss and the gradient norm stand in for each state.
func (m *Machine) History() ids.Digest { return m.history }

// Generation returns the current generation and its members in rank order.
func (m *Machine) Generation() (ids.Generation, []Member) { return m.generation, m.members }

// FirstGeneration returns the last generation before the job was started or resumed.
func (m *Machine) FirstGeneration() ids.Generation { return m.firstGeneration }

// Numerics returns the numerics class of the job's workers, or "" before the first generation.
func (m *Machine) Numerics() string { return m.numerics }

// MixedFrom returns the step from which the job is not bitwise reproducible, because workers of
// another numerics class have joined it. It returns 0 if none has.
func (m *Machine) MixedFrom() ids.Step { return m.mixedFrom }

// Evaluations returns the committed evaluations in order.
func (m *Machine) Evaluations() []Evaluation { return m.evaluations }

// Epochs returns the training loss of each epoch. The last one may be partial.
func (m *Machine) Epochs() []EpochStat { return m.epochs }

// Recent returns the records of the last 4096 committed steps, oldest first.
func (m *Machine) Recent() []StepRecord { return m.recent }

// WorkerAddr returns the address at which a replica accepts workers, or "" if it is unknown.
func (m *Machine) WorkerAddr(replica string) string { return m.replicas[replica] }

// WorkerAddrs returns the sorted addresses at which replicas accept workers.
func (m *Machine) WorkerAddrs() []string { return slices.Sorted(maps.Values(m.replicas)) }

// Finished reports whether the job completed its last step or stopped early.
func (m *Machine) Finished() bool { return m.finished }

// Failure returns the job's permanent failure, or nil.
func (m *Machine) Failure() *Failure { return m.failure }

// Untuned returns the evaluation of the model without an adapter, or nil.
func (m *Machine) Untuned() *Evaluation { return m.untuned }

// Notices returns what loading the job has logged, as JSON.
func (m *Machine) Notices() []byte { return m.job.GetNotices() }

// Baselines returns the baselines that the job has committed so far.
func (m *Machine) Baselines() Baselines {
	b := Baselines{Majority: m.job.GetMajority()}
	if m.untuned != nil {
		b.Untuned = m.untuned.Metrics
	}
	return b
}

// Evaluated reports whether the state after step has been evaluated.
func (m *Machine) Evaluated(step ids.Step) bool {
	n := len(m.evaluations)
	return n > 0 && m.evaluations[n-1].Step == step
}
