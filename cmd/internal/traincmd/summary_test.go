package traincmd

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// The summary compares the best metrics with the initial ones and the majority baseline.
func TestSummary(t *testing.T) {
	res := &coordinator.Result{
		Steps: 40, AdapterStep: 20, Out: "out", Epochs: []fsm.EpochStat{{}},
		Evaluations: []fsm.Evaluation{
			{Step: 0, Split: "val", Examples: 8, Loss: 2, Metrics: json.RawMessage(`{"accuracy":25}`)},
			{Step: 20, Split: "val", Examples: 8, Loss: 1, Metrics: json.RawMessage(`{"accuracy":87.5}`)},
			{Step: 40, Split: "val", Examples: 8, Loss: 1.5, Metrics: json.RawMessage(`{"accuracy":75}`)},
		},
		Majority: dataset.Metrics{{Name: "accuracy", Value: 50}},
	}
	var text, js bytes.Buffer
	if err := summarize(&text, job.DefaultSettings(), res, 90*time.Second, false); err != nil {
		t.Fatal(err)
	}
	if want := "majority class 50.00 initial (step 0) 25.00 2.0000 best (step 20) 87.50 1.0000 " +
		"final (step 40) 75.00 1.5000 Time:"; !strings.Contains(oneLine(text.String()), want) {
		t.Errorf("the summary is\n%swant %q in it", text.String(), want)
	}
	if err := summarize(&js, job.DefaultSettings(), res, 90*time.Second, true); err != nil {
		t.Fatal(err)
	}
	want := `"eval_before":{"accuracy":25},"eval_after":{"accuracy":87.5},"eval_majority":{"accuracy":50}`
	if !strings.Contains(js.String(), want) {
		t.Errorf("as JSON it is %s, want %s in it", js.String(), want)
	}
	// Without an evaluation at step 0, no score is presented as the initial one.
	res.Majority, res.Evaluations = nil, res.Evaluations[1:]
	res.Untuned = &fsm.Evaluation{Loss: 3, Metrics: json.RawMessage(`{"accuracy":90}`)}
	res.Spec = job.Spec{Template: "paper", UntunedTemplate: "t5"}
	text.Reset()
	if err := summarize(&text, job.DefaultSettings(), res, 90*time.Second, false); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"Mean training loss: 0.0000. Scores",
		"accuracy loss untuned model (template t5) 90.00 3.0000 best (step 20) 87.50",
		"Warning: the best accuracy does not beat the untuned model",
	} {
		if !strings.Contains(oneLine(text.String()), want) {
			t.Errorf("the summary is\n%swant %q in it", text.String(), want)
		}
	}
	// A sampled baseline is compared with the same examples, and not with the whole split's 87.5.
	best := slices.IndexFunc(res.Evaluations, func(e fsm.Evaluation) bool { return e.Step == res.AdapterStep })
	res.Spec.EvalExamples, res.Untuned.Examples, res.Evaluations[best].Examples = 8, 4, 8
	for _, c := range []struct {
		untuned, trained string
		warns            bool
	}{{"90.00", "100.00", false}, {"75.00", "75.00", true}} {
		res.Untuned.Metrics = []byte(`{"accuracy":` + c.untuned + `}`)
		res.Evaluations[best].BaselineSampleMetrics = []byte(`{"accuracy":` + c.trained + `}`)
		text.Reset()
		err := writeScores(&text, res)
		rows := "best (step 20), sample of 4 " + c.trained + " best (step 20) 87.50"
		if got := oneLine(text.String()); err != nil || !strings.Contains(got, rows) ||
			strings.Contains(got, "Warning") != c.warns {
			t.Errorf("%+v: got %v and\n%s", c, err, text.String())
		}
	}
}

func TestNoGainAdviceFitsTheMethod(t *testing.T) {
	metrics := dataset.Metrics{{Name: "accuracy", Value: 50}}
	for method, want := range map[string]string{
		"dpt": "--lr, --method lora, or", "lora": "--lr, a higher --lora-r, --target-modules all-linear, or",
		"ft": "--lr, or",
	} {
		var spec job.Spec
		var b strings.Builder
		spec.Method = method
		if warnIfNoGain(&b, metrics, []scoreRow{{metrics: metrics}}, spec); !strings.Contains(b.String(), want) {
			t.Errorf("%s: got %q, want %q in it", method, &b, want)
		}
	}
}

func TestNoGainAdviceForAFittedHeadOmitsGradientFlags(t *testing.T) {
	metrics := dataset.Metrics{{Name: "accuracy", Value: 50}}
	var spec job.Spec
	var b strings.Builder
	spec.Steps, spec.Head = 1, &adapter.HeadConfig{Fit: &adapter.FitConfig{Examples: 10}}
	warnIfNoGain(&b, metrics, []scoreRow{{metrics: metrics}}, spec)
	if got := b.String(); !strings.Contains(got, "--method lora") || strings.Contains(got, "--lr") {
		t.Errorf("got %q, want --method lora and no --lr", got)
	}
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
		warnIfNoGain(&b, c.best, []scoreRow{{name: majorityRow, metrics: c.majority}}, spec)
		if !strings.Contains(b.String(), c.want) || (b.Len() == 0) != (c.want == "") {
			t.Errorf("%v against %v: got %q, want %q", c.best, c.majority, &b, c.want)
		}
	}
}

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

func TestGainWithoutExactMatches(t *testing.T) {
	scores := func(f1 float64) dataset.Metrics { return dataset.Metrics{{Name: "em"}, {Name: "f1", Value: f1}} }
	for f1, want := range map[float64]string{40: "", 10: "Warning: the best f1 does not beat the untuned model."} {
		var text strings.Builder
		warnIfNoGain(&text, scores(f1), []scoreRow{{name: "untuned model", metrics: scores(14)}}, job.Spec{})
		if got, _, _ := strings.Cut(text.String(), "\n"); got != want {
			t.Errorf("F1 %v: got %q, want %q", f1, got, want)
		}
	}
}
