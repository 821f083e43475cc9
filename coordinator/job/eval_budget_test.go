package job

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/dataset"
)

func TestEvalPlan(t *testing.T) {
	for name, c := range map[string]struct {
		examples, limit, budget int
		fixed                   bool
		want                    evalPlan
	}{
		"a small split":              {examples: 56, budget: 2000, want: evalPlan{56, 56, 10}},
		"a small split and one step": {examples: 150, budget: 5, want: evalPlan{150, 150, 1}},
		"a long job":                 {examples: 5000, budget: 50_000, want: evalPlan{5000, 500, 10}},
		"fewer evaluations":          {examples: 3000, budget: 6000, want: evalPlan{3000, 500, 5}},
		"a smaller sample":           {examples: 1000, budget: 2000, want: evalPlan{1000, 200, 4}},
		"part of the split":          {examples: 5000, budget: 2000, want: evalPlan{1000, 200, 4}},
		"the smallest sample":        {examples: 5000, budget: 600, want: evalPlan{300, 100, 2}},
		"a short trial":              {examples: 5000, budget: 140, want: evalPlan{100, 100, 1}},
		"all, by choice":             {examples: 5000, budget: 140, fixed: true, want: evalPlan{5000, 500, 1}},
		"a chosen limit":             {examples: 5000, limit: 30, budget: 140, fixed: true, want: evalPlan{30, 30, 3}},
	} {
		demand := evalDemand{examples: c.examples, limit: c.limit, fixed: c.fixed, sample: 500, count: 10, extra: 1}
		assert.Equal(t, c.want, demand.within(c.budget), name)
	}
}

// outputsOf returns the targets of a set as its outputs, each with the given loss.
func outputsOf(set *EvalSet, loss float64) (outputs []*coordpb.Output) {
	for _, e := range set.Examples(0, set.Len()) {
		outputs = append(outputs, &coordpb.Output{Tokens: e.Target[:len(e.Target)-1], LossSum: loss, LossTokens: 1})
	}
	return outputs
}

func TestLossSelectsTheBestState(t *testing.T) {
	s := PaperSettings()
	s.MetricForBest = MetricLoss
	j, err := Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)

	accurate, err := j.score(Scoring{Set: FullSet, Outputs: outputsOf(j.Eval, 2)})
	require.NoError(t, err)
	outputs := outputsOf(j.Eval, 1)
	outputs[0].Tokens = nil
	confident, err := j.score(Scoring{Set: FullSet, Outputs: outputs})
	require.NoError(t, err)

	assert.Greater(t, confident.Score, accurate.Score)
	assert.InDelta(t, 36.788, confident.Score, 1e-3)
}

func TestBaselineSampleIsPartOfALimitedSplit(t *testing.T) {
	s := PaperSettings()
	s.Template = string(dataset.T5)
	s.EvalUntuned = true
	s.MaxEvalSamples = 40
	s.EvalSample = 10
	j, err := Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Equal(t, 10, j.Untuned.Len())

	scores, err := j.score(Scoring{Set: FullSet, Outputs: outputsOf(j.Eval, 1)})
	require.NoError(t, err)
	assert.JSONEq(t, `{"accuracy": 100}`, string(scores.BaselineSampleMetrics))
}

func TestScoreOfSeveralTasks(t *testing.T) {
	metrics := dataset.Metrics{
		{Name: "cb.accuracy", Value: 80}, {Name: "cb.f1_macro", Value: 40}, {Name: "rte.accuracy", Value: 50},
	}
	for selection, want := range map[string]float64{MetricFirst: 65, "accuracy": 65, MetricMean: 55} {
		score, ok := Spec{MetricForBest: selection}.ScoreOf(metrics)
		assert.True(t, ok, selection)
		assert.Equal(t, dataset.Metric{Name: "mean over tasks", Value: want}, score, selection)
	}
}
