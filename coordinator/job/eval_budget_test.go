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
		examples, budget int
		want             evalPlan
	}{
		"a small split":              {56, 2000, evalPlan{56, 10}},
		"a small split and one step": {150, 5, evalPlan{150, 1}},
		"a very long job":            {10_000, 200_000, evalPlan{10_000, 10}},
		"nearly the whole split":     {5000, 50_000, evalPlan{5000, 9}},
		"a long job":                 {5000, 30_000, evalPlan{2000, 10}},
		"fewer evaluations":          {3000, 6000, evalPlan{500, 6}},
		"a smaller sample":           {5000, 2000, evalPlan{250, 4}},
		"the smallest sample":        {5000, 600, evalPlan{100, 3}},
		"a short trial":              {5000, 140, evalPlan{5000, 1}},
	} {
		demand := evalDemand{examples: c.examples, smallest: minEvalExamples, sample: 500, count: 10, untuned: true}
		assert.Equal(t, c.want, demand.within(c.budget), name)

		demand.fixed = true
		demand.sample = c.want.sample
		assert.Equal(t, c.want, demand.within(c.budget), "%s, resumed", name)
	}
}

func TestChosenPatienceGetsEnoughEvaluations(t *testing.T) {
	s := PaperSettings()
	s.Steps = 10
	s.BatchSize = 2
	s.EvalFirst = false
	s.EvalCount = 10
	countEvaluations := func() int64 {
		j, err := Load(s, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return j.Spec.Steps / j.Spec.EvalEvery
	}
	require.EqualValues(t, 1, countEvaluations(), "the budget must allow only one")

	s.Patience = 3
	assert.EqualValues(t, 5, countEvaluations())

	// A run that began with fewer evaluations must still resume.
	s.KeepEvalSamples(Spec{Steps: 10, EvalEvery: 10}.Canonical())
	assert.EqualValues(t, 1, countEvaluations())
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

	accurate, err := j.Score(Scoring{Set: FullSet, Outputs: outputsOf(j.Eval, 2)})
	require.NoError(t, err)
	outputs := outputsOf(j.Eval, 1)
	outputs[0].Tokens = nil
	confident, err := j.Score(Scoring{Set: FullSet, Outputs: outputs})
	require.NoError(t, err)

	assert.Greater(t, confident.Score, accurate.Score)
	assert.InDelta(t, 36.788, confident.Score, 1e-3)
}

func TestALimitedSplitIsASample(t *testing.T) {
	s := PaperSettings()
	s.Template = string(dataset.T5)
	s.EvalUntuned = true
	s.MaxEvalSamples = 40
	s.EvalSample = 10
	j, err := Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Equal(t, 40, j.Untuned.Len())

	scores, err := j.Score(Scoring{Set: FullSet, Outputs: outputsOf(j.Eval, 1)})
	require.NoError(t, err)
	assert.True(t, scores.Sampled)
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
