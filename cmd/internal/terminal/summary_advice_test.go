package terminal

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
)

// textJob returns a job on 8 rows of text, whose copy of the input has a perfect ROUGE.
func textJob(rouge, exact, loss float64, analysis job.Analysis) *Summary {
	res := outcomeOf(job.Spec{Task: dataset.Pairs, MetricForBest: job.MetricLoss, MaxTargetLength: 12})
	res.Step, res.AdapterStep = 9, 9
	res.Majority = []byte(`{"name":"copy of the input","rougeL":100,"exact_match":0}`)
	res.UntunedEvaluation = &outputs.EvalLine{Loss: 2, Metrics: []byte(`{"rougeL":99,"exact_match":0}`)}
	report, _ := json.Marshal(analysis)
	metrics := fmt.Appendf(nil, `{"rougeL":%v,"exact_match":%v}`, rouge, exact)
	res.Evaluations = []outputs.EvalLine{
		{Step: 3, Metrics: metrics},
		{Step: 9, Examples: 8, Loss: loss, Score: job.LossScore(loss), Metrics: metrics, Report: report},
	}
	return &Summary{Outcome: *res}
}

func textOf(t *testing.T, s *Summary) string {
	var b strings.Builder
	require.NoError(t, s.Write(&b, false))
	return b.String()
}

func TestTheLossJudgesTheGainOfText(t *testing.T) {
	perfect := textJob(100, 100, 0.1, job.Analysis{})
	assert.NotRegexp(t, "Warning|longer", textOf(t, perfect))
	perfect.Spec.MetricForBest = job.MetricFirst
	assert.NotContains(t, textOf(t, perfect), "Warning", "a stored run that selects by ROUGE")

	assert.NotContains(t, textOf(t, textJob(90, 25, 0.5, job.Analysis{})), "Warning")
	assert.Contains(t, textOf(t, textJob(90, 25, 0.5, job.Analysis{})), "loss was still falling")
	assert.Contains(t, textOf(t, textJob(100, 25, 2.5, job.Analysis{})), "loss does not beat the untuned model")

	almostRight := textJob(100, 0, 0.01, job.Analysis{}) // Each long output has one wrong comma.
	assert.NotRegexp(t, "Warning|Try more", textOf(t, almostRight))
	assert.Contains(t, textOf(t, almostRight), "Note: the copy of the input scores as high in every metric.")
	almostRight.Majority = []byte(`{"name":"copy of the input","rougeL":100,"exact_match":12.5}`)
	assert.Contains(t, textOf(t, almostRight), "the best exact_match does not beat the copy of the input")
	assert.NotContains(t, textOf(t, almostRight), "Note")
}

func TestSummarySaysWhyALaterStepIsNotTheBest(t *testing.T) {
	const want = "The best step has the lowest loss"
	s := textJob(90, 25, 0.5, job.Analysis{})
	assert.NotContains(t, textOf(t, s), want)
	s.AdapterStep = 3
	assert.Contains(t, textOf(t, s), want)
	s.Spec.MetricForBest = job.MetricFirst
	assert.NotContains(t, textOf(t, s), want)
}

func TestSummarySaysWhatIsWrongWithTheText(t *testing.T) {
	samples := []dataset.Sample{{Target: "(a)", Prediction: "(a (a\x1b"}, {Target: "right", Prediction: "right"}}
	analysis := job.Analysis{Report: dataset.Report{Wrong: 1, Samples: samples}, AtLimit: 6}
	text := textOf(t, textJob(10, 0, 3, analysis))
	assert.Contains(t, text, "  target \"(a)\"\n  output \"(a (a\\x1b\"\n")
	assert.NotContains(t, text, "right")
	assert.Regexp(t, "6 of 8 outputs were cut at the length limit of 12 tokens.\n.*not learned to stop", text)
	assert.NotContains(t, text, "Try more")

	analysis.LongTargets = 5
	assert.Contains(t, textOf(t, textJob(10, 0, 3, analysis)), "raise --max-target-length")

	s := textJob(10, 0, 3, job.Analysis{})
	s.Notices = []byte(`[{"message": "the tokenizer cannot write some targets; replace these characters",
		"attrs": [["characters", "< {"], ["share", "38%"]]}]`)
	want := "cannot write part of 38% of the targets: < {\nNo training can change that; replace these characters."
	assert.Contains(t, textOf(t, s), want)
	assert.NotContains(t, textOf(t, s), "Try more")
	s.Evaluations = nil
	assert.Contains(t, textOf(t, s), want, "without a validation split")
}
