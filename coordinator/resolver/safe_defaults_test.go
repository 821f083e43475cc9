package resolver_test

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/tiny"
)

func TestOnlyANewJobOnDataNeedsAModel(t *testing.T) {
	continues := func(model string) resolver.Loader {
		return resolver.Loader{Continued: func(string) *job.Settings { return &job.Settings{Model: model} }}
	}
	for name, c := range map[string]struct {
		loader  resolver.Loader
		request resolver.Request
		want    error
	}{
		"data":                {request: resolver.Request{Data: "data"}, want: resolver.ErrNoModel},
		"no data":             {},
		"named":               {request: resolver.Request{Data: "data", Model: tiny.Name}},
		"a preview":           {loader: resolver.Loader{OnlyReads: true}, request: resolver.Request{Data: "data"}},
		"a run of the toy":    {loader: continues(""), request: resolver.Request{Data: "data"}},
		"another model's run": {continues("t5"), resolver.Request{Data: "data"}, resolver.ErrNoModel},
	} {
		resolved, err := c.loader.Load(t.Context(), c.request)
		require.ErrorIs(t, err, c.want, name)
		if err == nil {
			assert.Empty(t, resolved.Model, name)
		}
	}
}

func TestTheUntunedModelIsACandidate(t *testing.T) {
	type request = resolver.Request
	for name, c := range map[string]struct {
		request request
		want    bool
	}{
		"LoRA":               {request{Method: "lora"}, true},
		"fine-tuning":        {request{Method: "ft"}, true},
		"labels":             {request{Method: "lora", Task: "cb", MetricForBest: "accuracy"}, true},
		"the loss":           {request{Method: "lora", MetricForBest: "loss"}, true},
		"token F1":           {request{Method: "lora", MetricForBest: "f1"}, false},
		"a prompt":           {request{Method: "dpt"}, false},
		"a new head":         {request{Method: "lora", Task: "cb", Head: job.HeadLinear}, false},
		"the paper's recipe": {request{Method: "ft", Recipe: resolver.Paper}, false},
		"turned off":         {request{Method: "lora", EvalFirst: new(false)}, false},
	} {
		c.request.Model = "t5"
		c.request.Data = "data"
		if c.request.Task == "" {
			c.request.Task = "pairs"
		}
		assert.Equal(t, c.want, resolve(t, c.request, job.EncoderDecoder).EvalFirst, name)
	}
}

func TestTheLossSelectsGeneratedText(t *testing.T) {
	type request = resolver.Request
	for name, c := range map[string]struct {
		request request
		want    string
	}{
		"text":               {request{Task: "pairs"}, job.MetricLoss},
		"the paper's recipe": {request{Task: "pairs", Recipe: resolver.Paper}, job.MetricLoss},
		"a mixture":          {request{Task: "cb,pairs"}, job.MetricLoss},
		"a choice":           {request{Task: "pairs", MetricForBest: "f1"}, "f1"},
		"labels":             {request{Task: "cb"}, job.MetricFirst},
		"SuperGLUE's text":   {request{Task: "record"}, job.MetricFirst},
	} {
		c.request.Model = "t5"
		c.request.Data = "data"
		assert.Equal(t, c.want, resolve(t, c.request, job.EncoderDecoder).MetricForBest, name)
	}
}

func TestTheLossNeedsAValidationSplitUnlessItIsTheDefault(t *testing.T) {
	data := filepath.Join(t.TempDir(), "train.jsonl")
	testutil.WriteFile(t, data, []byte(`{"x": "the cat", "y": "a dog"}`+"\n"+`{"x": "a bird", "y": "the fish"}`))
	load := func(columns resolver.Columns, metric string) error {
		columns.Text = []string{"x"}
		request := resolver.Request{Model: tiny.Name, Data: data, Columns: &columns, MetricForBest: metric}
		resolved, err := resolver.Load(t.Context(), request, nil)
		require.NoError(t, err)
		_, err = job.Load(resolved, slog.New(slog.DiscardHandler))
		return err
	}
	assert.NoError(t, load(resolver.Columns{Target: "y"}, ""))
	assert.NoError(t, load(resolver.Columns{Target: "y"}, job.MetricLoss))
	assert.ErrorContains(t, load(resolver.Columns{Label: "y"}, job.MetricLoss), "no split to evaluate")
}

func TestDefaultMetricsReadTheScript(t *testing.T) {
	for target, want := range map[string]string{
		strings.Repeat("the cat is home ", 5): "rougeL,rouge1,rouge2,exact_match",
		strings.Repeat("кот и пёс дома ", 5):  "f1,exact_match",
		"猫和狗都在家里":                             "exact_match",
	} {
		dir := t.TempDir()
		write := func(name, text string) string {
			testutil.WriteFile(t, filepath.Join(dir, name), []byte(text))
			return filepath.Join(dir, name)
		}
		data := write("train.jsonl", fmt.Sprintf(`{"x": "q", "y": %q, "messages": [{"role": "user", "content": "q"}, `+
			`{"role": "assistant", "content": %[1]q}]}`, target))
		const config = "name = 'chat'\nmessages = 'messages'\n"
		metricsOf := func(request resolver.Request) string {
			request.Model = tiny.Name
			s, err := resolver.Load(t.Context(), request, nil)
			require.NoError(t, err)
			return strings.Join(s.TaskConfigs[0].Metrics, ",")
		}

		columns := &resolver.Columns{Text: []string{"x"}, Target: "y"}
		assert.Equal(t, want, metricsOf(resolver.Request{Data: data, Columns: columns}), "columns")
		assert.Equal(t, want, metricsOf(resolver.Request{Data: data}), "conversations")
		assert.Equal(t, want, metricsOf(resolver.Request{Task: write("default.toml", config)}), "a task config")
		chosen := write("chosen.toml", config+"metrics = ['rougeL']")
		assert.Equal(t, "rougeL", metricsOf(resolver.Request{Task: chosen}))
	}
}
