package fsm

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

func TestStale(t *testing.T) {
	for _, c := range []struct {
		scores []float64
		want   int
	}{
		{nil, 0},
		{[]float64{5}, 0},
		{[]float64{5, 4}, 1},
		{[]float64{5, 6}, 0},
		{[]float64{5, 5, 5}, 2},
		{[]float64{5, 6, 5, 6, 1}, 3},
		{[]float64{3, 1, 2}, 2},
	} {
		var list []Evaluation
		for i, s := range c.scores {
			list = append(list, Evaluation{Step: ids.Step(i), Score: s, Loss: 1})
		}
		got := Stale(list)
		assert.Equalf(t, c.want, got, "scores %v: %d evaluations since the best", c.scores, got)
	}
	assert.Zero(t, Stale([]Evaluation{{Score: 5, Loss: 1}, {Score: 5, Loss: 0.5}}), "an equal score with a lower loss")
}

func TestBestIndexComparesSamples(t *testing.T) {
	reevaluated := Evaluation{Step: 1, Score: 60, Sample: &Selection{Score: 70}}
	assert.Equal(t, 0, BestIndex([]Evaluation{reevaluated, {Step: 2, Score: 65}}))
	assert.Equal(t, 1, BestIndex([]Evaluation{reevaluated, {Step: 2, Score: 75}}))
}

func TestEarlyStop(t *testing.T) {
	m := New()
	mustApply(t, m, impatient(10, 2), generation(1, 0, "w"), evaluation(0, 30), step(1, 1),
		evaluation(1, 20))
	mustReject(t, m, "stop with patience left", finishEarly(),
		"1 evaluations in a row without an improvement with a patience of 2")
	mustApply(t, m, step(1, 2))
	assert.False(t, m.Exhausted(), "a step alone has exhausted the patience")

	mustApply(t, m, evaluation(2, 40), step(1, 3), evaluation(3, 40), step(1, 4), evaluation(4, 10))
	for _, n := range []*Machine{m, restored(t, m)} { // A new leader reaches the same decision.
		assert.True(t, n.Exhausted())
		assert.Empty(t, n.StoppedEarly())
		assert.False(t, n.Over(), "want exhausted patience in a running job")
	}

	mustReject(t, m, "a step when the patience is exhausted", step(1, 5), "step 5 after 2 evaluations in a row")
	mustReject(t, m, "an end as if all steps were done", finish(), "finish at step 4 of 10")
	mustApply(t, m, generation(2, 4, "v"), finishEarly())

	for _, n := range []*Machine{m, restored(t, m)} {
		assert.True(t, n.Finished())
		assert.Equal(t, Finished, n.Status())
		assert.Equal(t, ids.Step(2), n.Best().Step)
		assert.Equal(t, ids.Step(4), n.Step())

		want := "stopped early at step 4 of 10: 2 evaluations in a row without an improvement"
		assert.Equal(t, want, n.StoppedEarly(), "ended because")
	}

	mustReject(t, m, "a second end", finishEarly(), "finished")
}

// Early stopping is disabled, or triggers only at the last step.
func TestNoEarlyStop(t *testing.T) {
	for _, c := range []struct {
		name     string
		patience int64
	}{{"off", 0}, {"exhausted at the end", 2}} {
		m := New()
		mustApply(t, m,
			impatient(2, c.patience), generation(1, 0, "w"),
			evaluation(0, 30), step(1, 1), evaluation(1, 30), step(1, 2), evaluation(2, 30))
		mustReject(t, m, c.name+": stop early after the last step", finishEarly(), "stop early at step 2 of 2")
		mustApply(t, m, finish())
		assert.Emptyf(t, m.StoppedEarly(), "%s: stopped early", c.name)
	}
	mustReject(t, New(), "negative patience", impatient(2, -1), "a patience of -1 evaluations")
}

// An extension gets its full patience again, and keeps the best state.
func TestExtendAfterEarlyStop(t *testing.T) {
	m := New()
	mustApply(t, m, impatient(9, 1), generation(1, 0, "w"),
		evaluation(0, 2), step(1, 1), evaluation(1, 1), finishEarly())
	mustApply(t, m, resumption(m, impatient(20, 1)))

	for _, n := range []*Machine{m, restored(t, m)} {
		mustApply(t, n, generation(2, 1, "w"), step(2, 2), evaluation(2, 1))
		assert.True(t, n.Exhausted())
		assert.Zero(t, n.Best().Step)
	}
}

func TestStopAfter(t *testing.T) {
	for name, c := range map[string]struct {
		stopAfter int64
		losses    []float64 // The job is exhausted by the last evaluation. No score beats the first.
	}{
		"it waits for the first epoch":  {5, []float64{1, 2, 3, 4, 5}},
		"it waits for the loss":         {1, []float64{4, 3, 2, 1, 2, 2}},
		"without it, only scores count": {0, []float64{4, 3, 2}},
	} {
		m := New()
		setStopAfter := func(e *fsmpb.JobStarted) { e.StopAfter = c.stopAfter }
		started := edit(impatient(10, 2), (*fsmpb.Entry).GetJobStarted, setStopAfter)
		mustApply(t, m, started, generation(1, 0, "w"))

		for i, loss := range c.losses {
			at := int64(i + 1)
			mustApply(t, m, step(1, at))
			assert.False(t, m.Exhausted(), "%s: before evaluation %d", name, at)

			evaluated := evaluation(at, float64(50-i))
			evaluated.GetEvaluationCommitted().Loss = loss
			mustApply(t, m, evaluated)
			m = restored(t, m)
		}
		assert.True(t, m.Exhausted(), name)
	}
}
