package outputs

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fixture"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
)

// seen returns the values in the event file by tag and step, and fails on duplicates.
func seen(t *testing.T, dir string) map[string]map[int64]float64 {
	t.Helper()
	values := map[string]map[int64]float64{}
	file, err := os.Open(filepath.Join(dir, "tensorboard", EventFileName))
	require.NoError(t, err)
	defer file.Close()

	_, err = readEvents(file, func(step int64, scalars []Scalar) {
		for _, s := range scalars {
			if values[s.Tag] == nil {
				values[s.Tag] = map[int64]float64{}
			}
			old, twice := values[s.Tag][step]
			assert.Falsef(t, twice, "%s at step %d: found %v and %v, want one value", s.Tag, step, old, s.Value)

			values[s.Tag][step] = s.Value
		}
	})
	require.NoError(t, err)
	return values
}

// The tracker files contain each step and evaluation exactly once, across restarts and log
// truncation.
func TestTrackersFollowTheLog(t *testing.T) {
	j := fixture.Load(t, func(s *job.Settings) { s.Steps = 8 })
	dir := t.TempDir()
	loss := func(s ids.Step) float64 { return 10 / float64(s) }

	evaluations := []fsm.Evaluation{
		{Step: 0, Score: 1.5, Loss: 3, Metrics: json.RawMessage(`{"accuracy":1.5}`)},
		{Step: 2, Score: 75.5, Loss: 1, Metrics: json.RawMessage(`{"accuracy":75.5}`)},
		{Step: 4, Score: 50, Loss: 2, Metrics: json.RawMessage(`{"accuracy":50}`)},
	}

	// Each run is one process. The third starts behind the second, as after a truncated log.
	for _, run := range []struct {
		committed   ids.Step // The last committed step when the process starts.
		to          ids.Step // The last step that it writes.
		evaluations int
	}{
		{committed: 0, to: 3, evaluations: 2},
		{committed: 3, to: 5, evaluations: 3},
		{committed: 2, to: 4, evaluations: 2},
		{committed: 4, to: 6, evaluations: 3},
	} {
		w, err := openWriter(&Options{Dir: dir}, j, run.committed)
		require.NoError(t, err)
		for s := w.last + 1; s <= run.to; s++ {
			r := fsm.StepRecord{Step: s, Loss: loss(s), Seconds: 1, Workers: 3, LearningRate: 0.25}
			require.NoError(t, w.writeStep(r, nil))
		}

		require.NoError(t, w.writeEvaluations(evaluations[:run.evaluations]))
		require.NoError(t, w.trackers.writeState())
		require.NoError(t, w.close())
		values := seen(t, dir)
		for s := ids.Step(1); s <= run.to; s++ {
			got := values["train/loss"][int64(s)]
			assert.Equalf(t, float64(float32(loss(s))), got,
				"from %d to %d: loss of step %d: %v, want %v", run.committed, run.to, s, got, loss(s))
		}

		accuracy := map[int64]float64{}
		for _, e := range evaluations[:run.evaluations] {
			accuracy[int64(e.Step)] = e.Score
		}

		assert.Lenf(t, values["train/loss"], int(run.to), "from %d to %d", run.committed, run.to)
		assert.Equalf(t, accuracy, values["eval/accuracy"], "from %d to %d", run.committed, run.to)
	}

	data, err := os.ReadFile(filepath.Join(dir, "trainer_state.json"))
	require.NoError(t, err)
	var state struct {
		Best    float64 `json:"best_metric"`
		At      int64   `json:"best_global_step"`
		Step    int64   `json:"global_step"`
		History []struct {
			Step     int64
			Loss     float64
			Accuracy *float64 `json:"eval_accuracy"`
		} `json:"log_history"`
	}
	require.NoError(t, json.Unmarshal(data, &state))
	assert.Equal(t, 75.5, state.Best)
	assert.Equal(t, int64(2), state.At)
	assert.Equal(t, int64(6), state.Step)

	// The history begins with evaluation 0, step 1, step 2 and evaluation 2.
	const steps = 6
	require.Len(t, state.History, steps+len(evaluations))
	assert.NotNil(t, state.History[0].Accuracy)
	assert.Equal(t, loss(2), state.History[2].Loss)
	assert.Equal(t, int64(2), state.History[3].Step)
}

func TestBestMetricIsTheLossThatSelectedTheStep(t *testing.T) {
	dir := t.TempDir()
	tr := &trackers{dir: dir, spec: job.Spec{MetricForBest: job.MetricLoss, StepsPerEpoch: 1}}
	for step, loss := range []float64{3, 0.5, 2} {
		tr.evaluations = append(tr.evaluations, fsm.Evaluation{
			Step: ids.Step(step), Loss: loss, Score: job.LossScore(loss), Metrics: json.RawMessage(`{}`),
		})
	}
	require.NoError(t, tr.writeState())

	data, err := os.ReadFile(filepath.Join(dir, "trainer_state.json"))
	require.NoError(t, err)
	var state map[string]any
	require.NoError(t, json.Unmarshal(data, &state))
	assert.Equal(t, 0.5, state["best_metric"])
	assert.Equal(t, 1.0, state["best_global_step"])
}
