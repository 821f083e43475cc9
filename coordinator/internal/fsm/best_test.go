package fsm

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

// onSample returns an evaluation of a sample.
func onSample(step int64, score float64) *fsmpb.Entry {
	e := evaluation(step, score)
	e.GetEvaluationCommitted().Sampled = true
	return e
}

// onlyEvaluation returns that of a job which evaluates once, and therefore needs no sample.
func onlyEvaluation(step int64, score float64) *fsmpb.Entry {
	e := evaluation(step, score)
	e.GetEvaluationCommitted().Examples *= 10
	return e
}

// onWholeSplit returns the evaluation that replaces one of a sample.
func onWholeSplit(step int64, score, sampleScore float64) *fsmpb.Entry {
	e := onlyEvaluation(step, score)
	e.GetEvaluationCommitted().Sample = &fsmpb.Selection{Score: sampleScore, Loss: 1}
	return e
}

func ofUntuned(e *fsmpb.Entry) *fsmpb.Entry {
	e.GetEvaluationCommitted().Untuned = true
	return e
}

// startedWithBlob returns a machine at step 0 of a job of one step, whose states are blobs.
func startedWithBlob(t *testing.T) *Machine {
	m := New()
	mustApply(t, m, withBlob(job(1, 1)), generation(1, 0, "a"))
	return m
}

func TestWinnerMustBeatTheInitialStateOnTheWholeSplit(t *testing.T) {
	for score, want := range map[float64]ids.Step{69: 0, 70: 0, 71: 1} {
		m := startedWithBlob(t)
		mustApply(t, m, onSample(0, 60), withBlob(step(1, 1)), onSample(1, 80))
		require.Equal(t, blob(1), m.Incomplete().Blob)

		mustApply(t, m, onWholeSplit(1, score, 80))
		m = restored(t, m)
		require.Equal(t, &Best{Score: 60, Loss: 1, Blob: blob(0)}, m.Incomplete())

		mustApply(t, m, onWholeSplit(0, 70, 60))
		assert.Nil(t, m.Incomplete())

		mustApply(t, m, finish())
		assert.Equal(t, want, m.Best().Step, "score %v", score)
		assert.Equal(t, int(want), BestIndex(m.Evaluations()), "score %v", score)
		assert.Contains(t, m.Blobs(), m.Best().Blob, "score %v", score)
		assert.Zero(t, Stale(m.Evaluations()), "early stopping compares only samples")
	}
}

func TestUntunedModelIsCompletedAfterTraining(t *testing.T) {
	m := startedWithBlob(t)
	mustApply(t, m, ofUntuned(onSample(0, 60)), withBlob(step(1, 1)), evaluation(1, 50))
	assert.Contains(t, m.Blobs(), blob(0))

	mustApply(t, m, ofUntuned(onWholeSplit(0, 70, 60)), finish())
	assert.Equal(t, 70.0, m.Untuned().Score)
	assert.Equal(t, ids.Step(1), m.Best().Step, "the untuned model is no candidate")
	assert.NotContains(t, m.Blobs(), blob(0))
}

func TestExtensionMustBeatThePreviousResultOnTheWholeSplit(t *testing.T) {
	for name, first := range map[string][]*fsmpb.Entry{
		"chosen on a sample": {onSample(1, 60), onWholeSplit(1, 70, 60)},
		"evaluated once":     {onlyEvaluation(1, 70)},
	} {
		m := startedWithBlob(t)
		mustApply(t, m, withBlob(step(1, 1)))
		mustApply(t, m, first...)
		mustApply(t, m, finish())

		// Each extension wins on the sample.
		for _, extension := range []struct {
			step  int64
			score float64
			want  int64
		}{{2, 69, 1}, {3, 70, 1}, {4, 71, 4}, {5, 70.5, 4}} {
			last := extension.step
			sampleScore := 80 + float64(last)
			mustApply(t, m, resumption(m, job(last, 1)), withBlob(step(1, last)), onSample(last, sampleScore))
			m = restored(t, m)
			mustApply(t, m, onWholeSplit(last, extension.score, sampleScore), finish())

			assert.Equal(t, blob(extension.want), m.Best().Blob, "%s, step %d", name, last)
			assert.Contains(t, m.Blobs(), m.Best().Blob, "%s, step %d", name, last)
			assert.LessOrEqual(t, len(m.Blobs()), 2, "%s, step %d", name, last)
		}
		assert.Equal(t, []int64{1, 2, 3, 4}, m.ExtendedFrom(), name)
	}
}

func TestUnfinishedExtensionKeepsThePreviousResult(t *testing.T) {
	m := startedWithBlob(t)
	mustApply(t, m, withBlob(step(1, 1)), onSample(1, 20), onWholeSplit(1, 30, 20), finish())
	mustApply(t, m, resumption(m, job(3, 1)))

	for _, next := range []struct {
		step  int64
		score float64
	}{{2, 40}, {3, 100}} {
		mustApply(t, m, withBlob(step(1, next.step)), onSample(next.step, next.score))
		m = restored(t, m)
		assert.Equal(t, blob(1), m.Best().Blob, "step %d", next.step)
		assert.Equal(t, blob(next.step), m.Incomplete().Blob, "step %d", next.step)
	}

	mustApply(t, m, onWholeSplit(3, 31, 100), finish())
	assert.Equal(t, blob(3), m.Best().Blob, "the whole split decides")
}
