package fsm

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
)

func TestStatusFollowsTheJob(t *testing.T) {
	m := New()
	assert.Equal(t, Pending, m.Status())

	mustApply(t, m, job(1, 1), generation(1, 0, "w"))
	assert.Equal(t, Running, m.Status())

	mustApply(t, m, failure(1, "why"))
	assert.Equal(t, Failed, m.Status())

	mustApply(t, m, resumption(m, job(1, 1)))
	assert.Equal(t, Running, m.Status())

	mustApply(t, m, generation(2, 0, "w"), step(2, 1), finish())
	assert.Equal(t, Finished, m.Status())
}

func TestBaselinesAndNoticesAreRestored(t *testing.T) {
	baselines := Baselines{Majority: []byte(`{"accuracy":40}`), Untuned: []byte(`{"accuracy":50}`)}
	notices := []byte(`[{"level":"WARN","message":"examples are truncated"}]`)
	start := job(1, 1)
	start.GetJobStarted().Majority = baselines.Majority
	start.GetJobStarted().Notices = notices

	m := New()
	mustApply(t, m, start, generation(1, 0, "w"), ofUntuned(evaluation(0, 50)), step(1, 1), finish())
	summary := restored(t, m).Summary()
	assert.Equal(t, baselines, summary.Baselines)
	assert.Equal(t, notices, summary.Notices)
}

func TestReplacementKeepsNothingOfTheJob(t *testing.T) {
	m := New()
	mustApply(t, m, coordinatorJoined("a", "h:1"), tokenCreated("a", 0, 10),
		impatient(9, 1), generation(1, 0, "w"), evaluation(0, 2), step(1, 1), evaluation(1, 1), finishEarly())
	require.Len(t, m.Tokens(), 1, "a token that was created before the job must survive its start")

	mustApply(t, m, replacement(m, 3))
	fresh := New()
	mustApply(t, fresh, replacement(fresh, 3))
	assert.Equal(t, fresh.Summary(), m.Summary())
	assert.False(t, m.Exhausted())
	assert.Empty(t, m.Tokens())
	assert.Equal(t, "h:1", m.WorkerAddr("a"))
	mustReject(t, m, "a generation's number is reused", generation(1, 0, "w"), "generation 1 after generation 1")
}

func TestResumptionKeepsTheState(t *testing.T) {
	m := New()
	mustReject(t, m, "no job", resumption(m, job(2, 1)), "before the job has started")

	mustApply(t, m, job(2, 1), generation(1, 0, "w"), step(1, 1), step(1, 2), finish())
	mustReject(t, m, "a length that has been passed", resumption(m, job(1, 1)), "more than the committed 2")

	extension := resumption(m, job(3, 1))
	mustApply(t, m, extension)
	assert.Equal(t, "id-job.1", m.JobID())
	assert.Equal(t, ids.Step(3), m.TotalSteps())
	assert.Equal(t, stateAfter(2), m.State())
	mustReject(t, m, "the same proposal again", extension, "but the log holds job id-job.1")
}
