package terminal

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

func TestSummaryCountsAllTraffic(t *testing.T) {
	var report Summary
	report.Traffic = outputs.Traffic{AllReduceBytes: 32_200_000, UploadBytes: 1_500_000_000}

	var text, js bytes.Buffer
	require.NoError(t, report.Write(&text, false))
	assert.Contains(t, oneLine(text.String()),
		"Traffic: 32.2 MB of gradients between workers, 1.5 GB of states to the coordinator")
	require.NoError(t, report.Write(&js, true))
	assert.Contains(t, js.String(), `"allreduce_bytes":32200000,"upload_bytes":1500000000`)
}

// The summary compares the best metrics with the initial ones and the majority baseline.
func TestSummary(t *testing.T) {
	res := &Summary{Dir: "out", Elapsed: 90 * time.Second}
	res.Outcome = outputs.Outcome{
		Run: run.Run{
			Step: 40, AdapterStep: 20, Epochs: 1, Majority: json.RawMessage(`{"accuracy":50}`),
			StateDigest: ids.Digest{0xab, 0xcd}.String(),
		},
		Evaluations: []outputs.EvalLine{
			{Step: 0, Split: "val", Examples: 8, Loss: 2, Metrics: json.RawMessage(`{"accuracy":25}`)},
			{Step: 20, Split: "val", Examples: 8, Loss: 1, Metrics: json.RawMessage(`{"accuracy":87.5}`)},
			{Step: 40, Split: "val", Examples: 8, Loss: 1.5, Metrics: json.RawMessage(`{"accuracy":75}`)},
		},
	}

	var text, js bytes.Buffer
	require.NoError(t, res.Write(&text, false))
	want := "majority class 50.00 initial (step 0) 25.00 2.0000 best (step 20) 87.50 1.0000 " +
		"final (step 40) 75.00 1.5000 " + jobview.ToyNote + " Time:"
	assert.Containsf(t, oneLine(text.String()), want, "the summary is\n%s", text.String())
	require.NoError(t, res.Write(&js, true))

	assert.Contains(t, text.String(), "Digest:  abcd00000000 ")

	want = `"eval_before":{"accuracy":25},"eval_after":{"accuracy":87.5},"eval_majority":{"accuracy":50}`
	assert.Contains(t, js.String(), want)

	// Without an evaluation at step 0, no score is presented as the initial one.
	res.Majority = nil
	res.Evaluations = res.Evaluations[1:]
	res.UntunedEvaluation = &outputs.EvalLine{Loss: 3, Metrics: json.RawMessage(`{"accuracy":90}`)}
	res.Spec = job.Spec{Template: "paper", UntunedTemplate: "t5"}
	text.Reset()
	require.NoError(t, res.Write(&text, false))

	for _, want := range []string{
		"Mean training loss per token: 0.0000. Scores",
		"accuracy loss untuned model (template t5) 90.00 3.0000 best (step 20) 87.50",
		"Warning: the best accuracy does not beat the untuned model",
	} {
		assert.Containsf(t, oneLine(text.String()), want, "the summary is\n%s", text.String())
	}
}

func TestNoGainAdviceFitsTheMethod(t *testing.T) {
	metrics := dataset.Metrics{{Name: "accuracy", Value: 50}}
	for method, want := range map[string]string{
		"dpt": "--lr, --method lora, or", "lora": "--lr, a higher --lora-r, more --target-modules, or",
		"ft": "--lr, or",
	} {
		var spec job.Spec
		var b strings.Builder
		spec.Method = method
		warnIfNoGain(&b, jobview.Scores{Metrics: metrics}, []jobview.Scores{{Metrics: metrics}}, outcomeOf(spec), true)
		assert.Contains(t, b.String(), want, method)
	}
}

func TestNoGainAdviceForAFittedHeadOmitsGradientFlags(t *testing.T) {
	metrics := dataset.Metrics{{Name: "accuracy", Value: 50}}
	var spec job.Spec
	var b strings.Builder
	spec.Steps = 1
	spec.Head = &adapter.HeadConfig{Fit: &adapter.FitConfig{Examples: 10}}
	warnIfNoGain(&b, jobview.Scores{Metrics: metrics}, []jobview.Scores{{Metrics: metrics}}, outcomeOf(spec), true)
	got := b.String()
	assert.Contains(t, got, "--method lora")
	assert.NotContains(t, got, "--lr", "want --method lora and no --lr")
}

func TestNoGainAdviceFitsTheClasses(t *testing.T) {
	scores := func(accuracy, f1 float64) dataset.Metrics {
		return dataset.Metrics{{Name: "accuracy", Value: accuracy}, {Name: "f1_macro", Value: f1}}
	}
	for _, c := range []struct {
		majority, best dataset.Metrics
		weights        []float64
		want           string
	}{
		{scores(97, 49), scores(97, 49), nil, "--class-weights balanced"},
		{scores(97, 49), scores(90, 65), []float64{1, 30}, ""},
		{scores(97, 49), scores(60, 40), []float64{1, 30}, "f1_macro does not beat"},
		{scores(50, 33), scores(50, 33), nil, "more --steps"},
		{scores(100, 100), scores(100, 100), nil, "the same label"},
	} {
		var spec job.Spec
		var b strings.Builder
		spec.Head = &adapter.HeadConfig{Fit: &adapter.FitConfig{Examples: 10}, ClassWeights: c.weights}
		baselines := []jobview.Scores{{Name: dataset.MajorityClass, Metrics: c.majority}}
		warnIfNoGain(&b, jobview.Scores{Metrics: c.best}, baselines, outcomeOf(spec), true)
		assert.Containsf(t, b.String(), c.want, "%v against %v", c.best, c.majority)
		assert.Equalf(t, c.want == "", b.Len() == 0, "%v against %v: got %q, want %q", c.best, c.majority, &b, c.want)
	}
}

func outcomeOf(spec job.Spec) *outputs.Outcome {
	return &outputs.Outcome{Run: run.Run{Spec: spec}}
}

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

func TestGainWithoutExactMatches(t *testing.T) {
	scores := func(f1 float64) dataset.Metrics { return dataset.Metrics{{Name: "em"}, {Name: "f1", Value: f1}} }
	for f1, want := range map[float64]string{40: "", 10: "Warning: the best f1 does not beat the untuned model."} {
		var text strings.Builder
		warnIfNoGain(&text, jobview.Scores{Metrics: scores(f1)},
			[]jobview.Scores{{Name: "untuned model", Metrics: scores(14)}},
			&outputs.Outcome{}, true)
		got, _, _ := strings.Cut(text.String(), "\n")
		assert.Equalf(t, want, got, "F1 %v", f1)
	}
}

func TestEarlyStopDoesNotSuggestMoreSteps(t *testing.T) {
	scores := dataset.Metrics{{Name: "f1", Value: 10}}
	baselines := []jobview.Scores{{Name: "untuned model", Metrics: scores}}
	var text strings.Builder
	warnIfNoGain(&text, jobview.Scores{Metrics: scores},
		baselines, &outputs.Outcome{Run: run.Run{StoppedEarly: "stopped early"}}, true)

	assert.Contains(t, text.String(), "Try more examples")
	assert.NotContains(t, text.String(), "--steps")
}

func TestSummaryStatesWhatIsLeftToLearn(t *testing.T) {
	request := new(job.PaperSettings())
	summaryOf := func(firstScore, lastScore float64) string {
		metrics := json.RawMessage(`{"accuracy":1}`)
		res := &Summary{Dir: "out", Outcome: *outcomeOf(job.Spec{TrainExamples: 960, BatchSize: 16, StepsPerEpoch: 60})}
		res.Step = 40
		res.AdapterStep = 40
		res.Settings = request
		res.Evaluations = []outputs.EvalLine{
			{Step: 20, Score: firstScore, Metrics: metrics}, {Step: 40, Score: lastScore, Metrics: metrics},
		}
		var text bytes.Buffer
		require.NoError(t, res.Write(&text, false))
		return text.String()
	}

	assert.Contains(t, summaryOf(50, 60), "Read 66.6% of the 960 training examples.")
	assert.Regexp(t, "still rising.*\n.* resume out --steps 80", summaryOf(50, 60))
	assert.NotContains(t, summaryOf(60, 60), "still rising")
	assert.NotContains(t, summaryOf(60, 100), "still rising")

	request = nil // A downloaded run has none.
	assert.Regexp(t, "still rising.* dpt resume with --steps 80", summaryOf(50, 60))
}

func TestPerfectClassesAreNotWeak(t *testing.T) {
	perfect := dataset.ClassReport{Precision: 100, Recall: 100, F1: 100, Support: 2}
	report := dataset.Report{Classes: []dataset.ClassReport{perfect, perfect, perfect}}
	var text bytes.Buffer
	writeWeaknesses(&text, report)
	assert.Empty(t, text.String())

	report.Classes[0].Recall = 50
	writeWeaknesses(&text, report)
	assert.Contains(t, text.String(), "precision 100.0, recall 50.0")
}

func TestSummaryComparesWithTheInitialAdapter(t *testing.T) {
	const warning = "did not improve on the initial adapter"
	res := outcomeOf(job.Spec{InitFrom: "file", Steps: 9})
	res.Step = 9
	res.Evaluations = []outputs.EvalLine{
		{Step: 0, Metrics: []byte(`{"accuracy":66}`)}, {Step: 9, Metrics: []byte(`{"accuracy":70}`)},
	}
	scores := func(best int64) string {
		var b strings.Builder
		res.AdapterStep = best
		require.NoError(t, writeScores(&b, res))
		return oneLine(b.String())
	}

	assert.Contains(t, scores(9), "initial adapter 66.00 0.0000 best (step 9) 70.00")
	assert.NotContains(t, scores(9), warning)
	assert.Contains(t, scores(0), "best (initial adapter) 66.00 0.0000 final (step 9) 70.00")
	assert.Contains(t, scores(0), warning)
}
