package fsm

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

// waitingNames lists the names of the jobs that wait.
func waitingNames(m *Machine) (names []string) {
	for _, q := range m.Queue() {
		names = append(names, q.Name)
	}
	return names
}

// endedNames lists the names and statuses of the jobs that have ended.
func endedNames(m *Machine) (names []string) {
	for _, e := range m.Ended() {
		names = append(names, e.Name+" "+string(e.Status))
	}
	return names
}

func TestQueue(t *testing.T) {
	m := New()
	mustApply(t, m, queued("a"), queued("b"), queued("c"), queued("d"), queued("e"))
	mustReject(t, m, "a name that is taken", queued("c"), "already exists")
	mustApply(t, m, prioritized("c"))
	assert.Equal(t, []string{"c", "a", "b", "d", "e"}, waitingNames(m), "after c was put first")

	mustApply(t, m, prioritized("a"), prioritized("a"))
	mustReject(t, m, "not the first", started("b", 1), "job id-a is next")
	mustReject(t, m, "a job that is not queued", started("x", 1), "job id-a is next")
	mustApply(t, m, started("a", 1))
	mustReject(t, m, "a second job beside the first", started("b", 1), "already started")
	mustReject(t, m, "put the running job first", prioritized("a"), "no such job is queued")
	mustReject(t, m, "the running job's name", queued("a"), "already exists")
	mustApply(t, m, generation(1, 0, "w"), step(1, 1))
	q := m.Request()
	assert.Equal(t, "a", q.Name)
	assert.Equal(t, Running, m.Status())
	assert.False(t, m.Over())

	mustApply(t, m, finish())
	mustReject(t, m, "a step after the end", step(1, 2), "the job is finished")
	mustReject(t, m, "cancel a finished job", cancelled("a", ""), "it is finished")
	digest := m.StateDigest()

	// The next job starts from scratch, but generation numbers keep increasing.
	mustApply(t, m, cancelled("c", ""), started("b", 1))
	assert.Zero(t, m.Step())
	assert.Empty(t, m.Numerics())
	assert.Empty(t, m.Epochs())
	assert.False(t, m.Over())

	mustReject(t, m, "the number of an earlier generation", generation(1, 0, "w"), "generation 1 after generation 1")
	mustApply(t, m, generation(2, 0, "w"), cancelled("b", ""))
	mustReject(t, m, "a step of a cancelled job", step(2, 1), "the job is cancelled")
	mustReject(t, m, "why a job that has run cannot start", cancelled("b", "no such file"), "no such job")
	mustApply(t, m, cancelled("d", "no such file"), started("e", 1))

	for _, n := range []*Machine{m, restored(t, m)} {
		assert.Equal(t, ids.Generation(2), n.FirstGeneration(), "job e's generations begin after")

		want := []string{"a finished", "c cancelled", "b cancelled", "d failed"}
		assert.Equal(t, want, endedNames(n), "ended")
		assert.Empty(t, waitingNames(n), "waiting")

		a := n.Ended()[0]
		archive := a.Archive()
		assert.Equal(t, digest, a.StateDigest)
		assert.Equal(t, ids.Step(1), a.Step)
		require.NotNil(t, archive)
		assert.Equal(t, digest, archive.StateDigest())
		assert.True(t, archive.Finished())

		d := n.Ended()[3]
		assert.Equal(t, "no such file", d.Reason)
		assert.Nil(t, d.Archive())
		assert.Equal(t, "id-e", n.JobID())
		assert.Equal(t, "e", n.Request().Name)
	}
}

func TestArchiveRetention(t *testing.T) {
	m := New()
	const jobs = keptArchives + 3
	for i := range jobs {
		name := fmt.Sprint("job", i)
		timed := step(uint64(i+1), 1)
		timed.GetStepCommitted().Seconds = 2
		mustApply(t, m, queued(name), started(name, 1), generation(uint64(i+1), 0, "w"), timed, finish())
	}

	for _, n := range []*Machine{m, restored(t, m)} {
		require.Len(t, n.Ended(), jobs)

		for i, e := range n.Ended() {
			assert.Equalf(t, i >= jobs-keptArchives, e.Archive() != nil, "job %d of %d has an archive", i, jobs)
			assert.Equalf(t, ids.Step(1), e.Step, "job %d", i)
			assert.Equalf(t, 2.0, e.Seconds, "job %d", i)
		}
	}
}

func TestBaselinesOutliveTheJob(t *testing.T) {
	want := Baselines{Majority: []byte(`{"accuracy":40}`), Untuned: []byte(`{"accuracy":50}`)}
	start := started("a", 1)
	untuned := evaluation(0, 50)
	start.GetJobStarted().Majority = want.Majority
	untuned.GetEvaluationCommitted().Untuned = true
	m := New()
	mustApply(t, m, queued("a"), start, generation(1, 0, "w"), untuned)
	got := restored(t, m).Baselines()
	assert.Equal(t, want, got, "running job")

	mustApply(t, m, step(1, 1), finish(), queued("b"), started("b", 1))
	m = restored(t, m)
	got = m.Ended()[0].Baselines
	assert.Equal(t, want, got, "ended job")

	got = m.Baselines()
	assert.Equal(t, Baselines{}, got, "next job")
}

func TestNoticesOutliveTheJob(t *testing.T) {
	want := []byte(`[{"level":"WARN","message":"examples are truncated"}]`)
	start := started("a", 1)
	start.GetJobStarted().Notices = want
	m := New()
	mustApply(t, m, queued("a"), start, generation(1, 0, "w"))
	assert.Equal(t, want, restored(t, m).Notices(), "running job")

	mustApply(t, m, step(1, 1), finish(), queued("b"), started("b", 1))
	m = restored(t, m)
	assert.Equal(t, want, m.Ended()[0].Notices, "ended job")
	assert.Empty(t, m.Notices(), "next job")
}

func TestQueueBounds(t *testing.T) {
	m := New()
	for _, c := range []struct {
		name string
		job  *fsmpb.JobQueued
		want string // A substring of the expected error.
	}{
		{"no id", &fsmpb.JobQueued{Name: "a", Request: []byte("{}")}, "want names of 1 to 256 bytes"},
		{"no name", &fsmpb.JobQueued{JobId: "a", Request: []byte("{}")}, "want names of 1 to 256 bytes"},
		{"no settings", &fsmpb.JobQueued{JobId: "a", Name: "a"}, "settings of 0 bytes"},
		{"a long name", &fsmpb.JobQueued{JobId: "a", Name: strings.Repeat("x", maxNameLength+1), Request: []byte("{}")},
			"want names of 1 to 256 bytes"},
		{"long settings", &fsmpb.JobQueued{JobId: "a", Name: "a", Request: make([]byte, maxRequest+1)},
			"settings of 2097153 bytes"},
	} {
		mustReject(t, m, c.name, &fsmpb.Entry{Body: &fsmpb.Entry_JobQueued{JobQueued: c.job}}, c.want)
	}

	// Fill the queue from a snapshot, which is much faster than applying entries.
	almostFull := edited(t, m, func(s *fsmpb.Snapshot) {
		for i := range maxQueued - 1 {
			s.Queue = append(s.Queue, queued(fmt.Sprint(i)).GetJobQueued())
		}
	})
	require.NoError(t, m.Restore(almostFull))
	mustApply(t, m, queued("last"))
	require.Equal(t, maxQueued, len(m.Queue()))

	mustReject(t, m, "one job too many", queued("more"), "the queue is full")
	mustReject(t, New(), "a job that was never queued", job(1, 1), ErrNotNext.Error())

}

// A client call may be committed between the leader's choice of a job and its start.
func TestStartAfterUsersCall(t *testing.T) {
	for name, before := range map[string][]*fsmpb.Entry{
		"cancelled":            {queued("a"), cancelled("a", "")},
		"cancelled, one waits": {queued("a"), queued("b"), cancelled("a", "")},
		"overtaken":            {queued("a"), queued("b"), prioritized("b")},
	} {
		m := New()
		mustApply(t, m, before...)
		mustReject(t, m, name, started("a", 1), ErrNotNext.Error())
		mustApply(t, m, queued("c"))
	}
}

func TestLargeSettingsShareABudget(t *testing.T) {
	const fit = largeBudget / maxRequest
	m := New()
	request := make([]byte, maxRequest)
	large := func(i int) *fsmpb.Entry {
		e := queued(fmt.Sprint(i))
		e.GetJobQueued().Request = request
		return e
	}

	apply := func(e *fsmpb.Entry) error { // This skips mustApply's snapshots of the whole state.
		if q := e.GetJobQueued(); q != nil {
			return enqueueJob(m, q)
		}
		return cancelJob(m, e.GetJobCancelled())
	}

	err := errors.Join(apply(queued("small")), apply(cancelled("small", "")))
	for i := range fit {
		err = errors.Join(err, apply(large(i)))
	}
	assert.ErrorIs(t, apply(large(fit)), ErrRejected, "want a full queue")

	err = errors.Join(err, apply(queued("other")), apply(cancelled("0", "")), apply(large(fit)))
	for i := range fit {
		err = errors.Join(err, apply(cancelled(fmt.Sprint(i+1), "")))
	}
	got := endedNames(m)
	require.NoError(t, err)
	require.Len(t, got, fit+1)
	assert.Equal(t, "small cancelled", got[0])
	assert.Equal(t, "1 cancelled", got[1], "want all but the oldest large job")
}
