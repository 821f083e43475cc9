package fsm

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

// stateAfter is the trainer state after step t in the entries below, and blob its name.
func stateAfter(t int64) []byte { return fmt.Appendf(nil, "state %d", t) }

func blob(t int64) ids.Blob {
	return ids.Blob{Digest: ids.SumState(stateAfter(t)), Size: int64(len(stateAfter(t)))}
}

// job starts a job with the ID "id-job".
func job(total, perEpoch int64) *fsmpb.Entry {
	d := ids.SumState(stateAfter(0))
	return &fsmpb.Entry{Body: &fsmpb.Entry_JobStarted{JobStarted: &fsmpb.JobStarted{
		JobId:         "id-job",
		Spec:          []byte(`{}`),
		TotalSteps:    total,
		StepsPerEpoch: perEpoch,
		State:         stateAfter(0),
		StateDigest:   d[:],
	}}}
}

// impatient starts a job with early stopping.
func impatient(total, patience int64) *fsmpb.Entry {
	return edit(job(total, 2), (*fsmpb.Entry).GetJobStarted, func(e *fsmpb.JobStarted) { e.Patience = patience })
}

// replacement starts a job in place of the one in m.
func replacement(m *Machine, total int64) *fsmpb.Entry {
	return edit(job(total, 1), (*fsmpb.Entry).GetJobStarted, func(e *fsmpb.JobStarted) {
		e.JobId = "id-other"
		e.Replaces = m.JobID()
	})
}

// resumption resumes the job in m with the settings of start.
func resumption(m *Machine, start *fsmpb.Entry) *fsmpb.Entry {
	settings := withoutState(start.GetJobStarted())
	settings.JobId = ids.ResumedID(m.JobID())
	return &fsmpb.Entry{Body: &fsmpb.Entry_JobResumed{JobResumed: &fsmpb.JobResumed{Job: settings}}}
}

func generation(g uint64, resume int64, ids ...string) *fsmpb.Entry {
	e := &fsmpb.GenerationStarted{Generation: g, ResumeStep: resume}
	for _, id := range ids {
		e.Members = append(e.Members, &fsmpb.Member{Id: id, Addr: id + ":1"})
	}
	return &fsmpb.Entry{Body: &fsmpb.Entry_GenerationStarted{GenerationStarted: e}}
}

func offer(g uint64, t int64) *fsmpb.Entry {
	b := blob(t)
	return &fsmpb.Entry{Body: &fsmpb.Entry_StateOffered{StateOffered: &fsmpb.StateOffered{
		Generation: g,
		Step:       t,
		Digest:     b.Digest[:],
		Size:       b.Size,
	}}}
}

func step(g uint64, t int64) *fsmpb.Entry {
	state := ids.SumState(stateAfter(t))
	batch := ids.Sum(fmt.Appendf(nil, "batch %d", t))
	return &fsmpb.Entry{Body: &fsmpb.Entry_StepCommitted{StepCommitted: &fsmpb.StepCommitted{
		Generation:  g,
		Step:        t,
		BatchDigest: batch[:],
		StateDigest: state[:],
		State:       stateAfter(t),
		LossSum:     float64(t) * 3,
		Tokens:      6,
		Workers:     2,
	}}}
}

// steps puts earlier steps into last's entry.
func steps(last *fsmpb.Entry, earlier ...*fsmpb.Entry) *fsmpb.Entry {
	for _, e := range earlier {
		s := e.GetStepCommitted()
		s.State = nil
		last.GetStepCommitted().Earlier = append(last.GetStepCommitted().Earlier, s)
	}
	return last
}

// withBlob converts an entry's state, if any, to a blob reference.
func withBlob(e *fsmpb.Entry) *fsmpb.Entry {
	switch b := e.Body.(type) {
	case *fsmpb.Entry_JobStarted:
		b.JobStarted.StateSize = int64(len(b.JobStarted.State))
		b.JobStarted.State = nil
	case *fsmpb.Entry_StepCommitted:
		b.StepCommitted.StateSize = int64(len(b.StepCommitted.State))
		b.StepCommitted.State = nil
	}
	return e
}

func evaluation(t int64, score float64) *fsmpb.Entry {
	return &fsmpb.Entry{Body: &fsmpb.Entry_EvaluationCommitted{EvaluationCommitted: &fsmpb.EvaluationCommitted{
		Step:     t,
		Split:    "val",
		Loss:     1,
		Metrics:  []byte(`{"accuracy":50}`),
		Score:    score,
		Examples: 4,
	}}}
}

func finish() *fsmpb.Entry {
	return &fsmpb.Entry{Body: &fsmpb.Entry_JobFinished{JobFinished: &fsmpb.JobFinished{}}}
}

func finishEarly() *fsmpb.Entry {
	return edit(finish(), (*fsmpb.Entry).GetJobFinished, func(e *fsmpb.JobFinished) { e.StoppedEarly = true })
}

func failure(t int64, reason string) *fsmpb.Entry {
	return &fsmpb.Entry{Body: &fsmpb.Entry_JobFailed{JobFailed: &fsmpb.JobFailed{Step: t, Error: reason}}}
}

func coordinatorJoined(id, addr string) *fsmpb.Entry {
	return &fsmpb.Entry{Body: &fsmpb.Entry_CoordinatorJoined{CoordinatorJoined: &fsmpb.CoordinatorJoined{
		Id:         id,
		WorkerAddr: addr,
	}}}
}

// edit changes the body of an entry.
func edit[T any](e *fsmpb.Entry, body func(*fsmpb.Entry) T, change func(T)) *fsmpb.Entry {
	change(body(e))
	return e
}

func encode(t *testing.T, e *fsmpb.Entry) []byte {
	t.Helper()
	data, err := Encode(e)
	require.NoError(t, err)
	return data
}

// apply applies entries up to the first error.
func apply(t *testing.T, m *Machine, entries ...*fsmpb.Entry) error {
	t.Helper()
	for _, e := range entries {
		if _, err := m.Apply(encode(t, e)); err != nil {
			return err
		}
	}
	return nil
}

func mustApply(t *testing.T, m *Machine, entries ...*fsmpb.Entry) {
	t.Helper()
	require.NoError(t, apply(t, m, entries...))
}

// mustReject checks that m rejects e with an error that contains want, and does not change.
func mustReject(t *testing.T, m *Machine, what string, e *fsmpb.Entry, want string) {
	t.Helper()
	before := snapshot(t, m)
	err := apply(t, m, e)
	if assert.ErrorIs(t, err, ErrRejected, what) {
		assert.ErrorContains(t, err, want, what)
	}
	assert.Equalf(t, snapshot(t, m), before, "%s: the rejected entry changed the machine", what)
}

func snapshot(t *testing.T, m *Machine) []byte {
	t.Helper()
	data, err := m.Snapshot()
	require.NoError(t, err)
	return data
}

// restored restores a machine from m's snapshot and checks that their snapshots are equal.
func restored(t *testing.T, m *Machine) *Machine {
	t.Helper()
	n := New()
	data := snapshot(t, m)
	require.NoError(t, n.Restore(data))
	require.Equal(t, snapshot(t, n), data, "the restored machine's snapshot differs")

	return n
}

// edited is m's snapshot after a change.
func edited(t *testing.T, m *Machine, change func(*fsmpb.Snapshot)) []byte {
	t.Helper()
	s := new(fsmpb.Snapshot)
	require.NoError(t, unseal(snapshot(t, m), s))
	change(s)
	data, err := proto.Marshal(s)
	require.NoError(t, err)
	return seal(data)
}
