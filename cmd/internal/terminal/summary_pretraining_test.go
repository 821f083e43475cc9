package terminal

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
)

func TestNoGainOnATaskFromPretraining(t *testing.T) {
	const pretraining, moreSteps = "in pretraining", "Try more --steps"
	snapshot := func(name string) string {
		return "/hub/models--" + strings.ReplaceAll(name, "/", "--") + "/snapshots/" + strings.Repeat("1", 40)
	}
	accuracy := func(value float64) dataset.Metrics { return dataset.Metrics{{Name: "accuracy", Value: value}} }

	for _, c := range []struct {
		model, task string
		untuned     float64
		want, not   string
	}{
		{"google-t5/t5-small", "rte", 60, pretraining, moreSteps},
		{"t5-base", "cb,rte", 60, pretraining, moreSteps},
		{"google/flan-t5-small", "rte", 60, pretraining, moreSteps},
		{"google-t5/t5-small", "rte", 40, moreSteps, pretraining},
		{"google/t5-v1_1-small", "rte", 60, moreSteps, pretraining},
		{"google-t5/t5-small", "pairs", 60, moreSteps, pretraining},
	} {
		baselines := []jobview.Scores{
			{Name: dataset.MajorityClass, Metrics: accuracy(55)},
			{Name: "untuned model (template t5)", Metrics: accuracy(c.untuned)},
		}
		var text strings.Builder
		res := outcomeOf(job.Spec{Model: snapshot(c.model), Task: c.task})
		warnIfNoGain(&text, jobview.Scores{Metrics: accuracy(50)}, baselines, res, true)
		assert.Contains(t, text.String(), c.want, c)
		assert.NotContains(t, text.String(), c.not, c)
	}
}
