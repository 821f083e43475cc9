package local

import (
	"encoding/json"
	"log/slog"
	"math"
	"path/filepath"
	"testing"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
)

// Training at this rate ruins the fitted head, so the workers must return to an earlier state.
func TestBestStateIsReportedOnTheWholeSplit(t *testing.T) {
	s := topicSettings(t, "dpt", job.HeadAuto, false)
	s.EvalSample, s.EvalEvery, s.Steps, s.HeadLR = 6, 2, 4, 100
	out := t.TempDir()
	res, err := Train(t.Context(), Config{Config: coordinator.Config{
		Settings: s, Out: out, Nodes: 2, Logger: slog.New(slog.DiscardHandler),
	}})
	if err != nil {
		t.Fatal(err)
	}
	if res.AdapterStep == res.Steps || res.Untuned.Examples != 6 {
		t.Fatalf("step %d is the best and the baseline has %d examples", res.AdapterStep, res.Untuned.Examples)
	}
	for _, e := range res.Evaluations {
		best := e.Step == res.AdapterStep
		if (e.Sample != nil) != best || e.Examples != map[bool]int64{true: 12, false: 6}[best] {
			t.Errorf("step %d: got %d examples and the sample %v", e.Step, e.Examples, e.Sample)
		} else if best {
			// The sample's own evaluation selected this state, and must agree with the whole split's.
			var onSample dataset.Metrics
			if err := json.Unmarshal(e.BaselineSampleMetrics, &onSample); err != nil {
				t.Fatal(err)
			}
			if got := onSample.Primary(); got != e.Sample.Score || got == e.Score {
				t.Errorf("the sample scores %v, want %v and not the split's %v", got, e.Sample.Score, e.Score)
			}
			checkInference(t, s, filepath.Join(out, "adapter.safetensors"), e.Loss)
			stored, err := outputs.ReadJob(out)
			if err != nil || stored.Best.Examples != 12 || math.Abs(stored.Best.Loss-e.Loss) > 1e-12 {
				t.Errorf("the run directory has the best evaluation %v (%v), want %+v", stored.GetBest(), err, e)
			}
		}
	}
}
