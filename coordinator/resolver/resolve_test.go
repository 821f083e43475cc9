package resolver_test

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/model/adapter"
)

func resolve(t *testing.T, request resolver.Request, family job.Family) *resolver.Resolved {
	t.Helper()
	resolved, err := resolver.Resolve(request, resolver.Inputs{Family: family, Dim: 64, LoRATargets: []string{"q"}})
	require.NoError(t, err, "%+v", request)
	return resolved
}

func load(t *testing.T, s job.Settings) *job.Job {
	t.Helper()
	j, err := job.Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	return j
}

func TestEveryRecipeIsValid(t *testing.T) {
	for _, recipe := range resolver.Recipes {
		for _, method := range adapter.MethodChoices() {
			s := resolve(t, resolver.Request{Recipe: recipe, Method: method}, job.EncoderDecoder)
			assert.NoError(t, s.Validate(), "%s, %s", recipe, method)
			if method == adapter.MethodFull {
				assert.Equal(t, 1e-4, s.LR, recipe)
			}
		}
	}
}

func TestRecipeSelection(t *testing.T) {
	type selected struct{ recipe, template, initFrom string }
	for _, c := range []struct {
		request resolver.Request
		want    selected
	}{
		{resolver.Request{Task: "cb"}, selected{"demo", "dpt", "gaussian"}},
		{resolver.Request{Model: "t5", Task: "cb,rte"}, selected{"standard", "t5", "vocabulary"}},
		{resolver.Request{Model: "t5", Task: "wsc"}, selected{"standard", "record", "vocabulary"}},
		{resolver.Request{Model: "t5", Task: "wsc,rte"}, selected{"standard", "t5", "vocabulary"}},
		{resolver.Request{Model: "t5", Task: "wsc", Recipe: "paper"}, selected{"paper", "paper", "uniform"}},
		{resolver.Request{Model: "t5", Task: "cb", Recipe: "paper"}, selected{"paper", "paper", "uniform"}},
		{resolver.Request{Model: "t5", Task: "cb", Template: "dpt"}, selected{"standard", "dpt", "vocabulary"}},
		{resolver.Request{Model: "t5", Task: "cb", InitText: "text"}, selected{"standard", "t5", ""}},
		{resolver.Request{Model: "t5", Task: "pairs", InitFrom: "gaussian"}, selected{"standard", "dpt", "gaussian"}},
	} {
		c.request.Data = "data"
		s := resolve(t, c.request, job.EncoderDecoder)
		assert.Equal(t, c.want, selected{s.Recipe, s.Template, s.InitFrom}, "%+v", c.request)
	}
}

func TestRoundingFollowsTheMethod(t *testing.T) {
	type request = resolver.Request
	for name, test := range map[string]struct {
		request request
		want    bool
	}{
		"per-layer prompts":        {request{PromptLayers: "all"}, true},
		"the smallest of them":     {request{PromptLayers: "all", PromptLength: 2, Bottleneck: 1}, true},
		"LoRA of rank 1":           {request{Method: "lora", LoRARank: 1}, true},
		"LoRA in the demo":         {request{Method: "lora", Recipe: resolver.Demo}, true},
		"a long input prompt":      {request{Method: "pt", PromptLength: 1000}, false},
		"full fine-tuning":         {request{Method: "ft"}, false},
		"the paper's recipe":       {request{Method: "lora", Recipe: resolver.Paper}, false},
		"exact by choice":          {request{Method: "lora", ExactGradients: new(true)}, false},
		"rounded despite a recipe": {request{Method: "lora", Recipe: resolver.Paper, ExactGradients: new(false)}, true},
	} {
		test.request.Model = "t5"
		test.request.Data = "data"
		assert.Equal(t, test.want, resolve(t, test.request, job.EncoderDecoder).RoundsGradients, name)
	}
}

// In 0.10, this request trained per-layer prompts. A refusal would keep such a run from resuming.
func TestInputPromptIsNeverRounded(t *testing.T) {
	request := resolver.Request{Method: "dpt", ExactGradients: new(false)}
	resolved, err := resolver.Resolve(request, resolver.Inputs{Family: job.EncoderDecoder})
	require.NoError(t, err)

	assert.False(t, resolved.RoundsGradients)
	assert.Contains(t, resolved.Unused(), "exact-gradients")
}

// TestChoicesAlwaysWin includes the choices whose value is zero or false.
func TestChoicesAlwaysWin(t *testing.T) {
	request := resolver.Request{
		Model: "model", Data: "data", Task: "cb", Template: "dpt", Seed: new(uint64(0)), Method: "lora",
		LoRATargets: "q", Optimizer: "muon", LR: new(0.0), Warmup: new(0.0), WeightDecay: new(0.0),
		MaxGradNorm: new(0.0), Epochs: 7, BatchSize: 6, MicroBatch: 3, MaxSourceLength: 50, MaxTargetLength: 5,
		EvalEvery: new(int64(0)), EvalFirst: new(false), MetricForBest: "f1_macro", ExactGradients: new(false),
	}

	want := map[string]string{
		"model": "model", "data": "data", "task": "cb", "template": "dpt", "seed": "0", "method": "lora",
		"target-modules": "q", "optimizer": "muon", "lr": "0", "warmup": "0", "weight-decay": "0",
		"max-grad-norm": "0", "epochs": "7", "batch-size": "6", "micro-batch": "3", "max-source-length": "50",
		"max-target-length": "5", "eval-every": "0", "eval-first": "false", "metric-for-best": "f1_macro",
		"exact-gradients": "false",
	}

	for _, family := range []job.Family{job.EncoderDecoder, job.Encoder, job.Decoder} {
		for _, recipe := range resolver.Recipes {
			request.Recipe = recipe
			want["recipe"] = recipe
			s := resolve(t, request, family)

			got := map[string]string{}
			for _, origin := range s.Origins {
				if origin.Source == resolver.FromUser {
					got[origin.Name] = origin.Value
				}
			}
			assert.Equal(t, want, got, "%s, %s", family, recipe)
			assert.Zero(t, s.StepLimit, "the recipe must not shorten the chosen epochs")
			assert.Zero(t, s.EvalCount, "the recipe must not replace the chosen interval")
		}
	}
}

func TestOriginsNameTheRule(t *testing.T) {
	s := resolve(t, resolver.Request{Model: "model", Data: "data", Method: "lora"}, job.Encoder)

	assert.Subset(t, s.Origins, []resolver.Origin{
		{Name: "method", Value: "lora", Source: resolver.FromUser},
		{Name: "lr", Value: "0.0003", Source: "recipe standard for LoRA on an encoder"},
		{Name: "batch-size", Value: "32", Source: "recipe standard for an encoder"},
		{Name: "lora-r", Value: "8", Source: resolver.FromDefault},
		{Name: "lora-alpha", Value: "8", Source: "the rank"},
		{Name: "seed", Value: "42", Source: resolver.FromDefault},
	})
}

func TestResolveRequiresItsInputs(t *testing.T) {
	_, err := resolver.Resolve(resolver.Request{Model: "model"}, resolver.Inputs{})
	assert.ErrorContains(t, err, "family is unknown")

	_, err = resolver.Resolve(resolver.Request{Init: "run"}, resolver.Inputs{Family: job.Encoder})
	assert.ErrorContains(t, err, "initial adapter")
}

// TestRecipeEvaluation checks that label tasks rank their labels, and that only the paper recipe
// truncates the end of a source instead of its longest field.
func TestRecipeEvaluation(t *testing.T) {
	for recipe, want := range map[string]struct {
		labels       []string
		maxSource    int
		truncatesEnd bool
	}{
		"paper":    {[]string{"0", "1"}, 256, true},
		"standard": {[]string{"False", "True"}, 512, false},
	} {
		s := resolve(t, resolver.Request{Recipe: recipe, Task: "boolq"}, job.EncoderDecoder).Settings
		assert.Equal(t, want.maxSource, s.MaxSourceLength, recipe)

		example := func(maxLength int) (*job.Job, *coordpb.Example) {
			s.MaxSourceLength = maxLength
			j := load(t, s)
			return j, j.Eval.Examples(0, 1)[0]
		}
		j, whole := example(256)
		var labels []string
		for _, choice := range whole.Choices {
			labels = append(labels, j.Tokenizer.Decode(choice.Tokens))
		}
		assert.Equal(t, want.labels, labels, recipe)

		n := len(whole.Source) - 2
		_, short := example(n)
		assert.Equal(t, want.truncatesEnd, slices.Equal(short.Source[:n-1], whole.Source[:n-1]),
			"%s: truncated %q to %q", recipe, j.Tokenizer.Decode(whole.Source), j.Tokenizer.Decode(short.Source))
	}
}

func TestPaperRecipe(t *testing.T) {
	s := resolve(t, resolver.Request{Recipe: "paper", Task: "cb"}, job.EncoderDecoder).Settings
	s.StepLimit = 80
	s.EvalCount = 4

	for metric, want := range map[string]string{s.MetricForBest: "accuracy", "f1_macro": "f1_macro"} {
		s.MetricForBest = metric
		j := load(t, s)
		for set, prefix := range map[*job.EvalSet]string{
			j.Eval: "superglue-cb premise: ", j.Untuned: "cb hypothesis: ",
		} {
			source := j.Tokenizer.Decode(set.Examples(0, 1)[0].Source)
			assert.True(t, strings.HasPrefix(source, prefix), "got source %q, want the prefix %q", source, prefix)
		}

		tally, score, err := j.Eval.Score(slices.Repeat([]string{"0"}, j.Eval.Len()))
		require.NoError(t, err)
		metrics := tally.Metrics()
		wantScore, _ := metrics.Get(want)
		assert.Equal(t, wantScore, score, "%s: want %s of %v", metric, want, metrics)

		assert.Equal(t, int64(80), j.Spec.Steps)
		assert.Equal(t, int64(40), j.Spec.EvalEvery, "1,280 examples allow the baseline and two evaluations of 256")
	}

	s.MetricForBest = "bleu"
	_, err := job.Load(s, slog.New(slog.DiscardHandler))
	assert.ErrorContains(t, err, "f1_macro", "the error lists the task's metrics")
	assert.ErrorContains(t, s.Validate(), "f1_macro", "the same error precedes any download")
}

func TestEncoderRecipe(t *testing.T) {
	for name, c := range map[string]struct {
		request      resolver.Request
		method       string
		onlyFitsHead bool
		unused       []string
	}{
		"default":       {resolver.Request{}, "head", true, nil},
		"epochs":        {resolver.Request{Epochs: 2}, "head", false, nil},
		"prompt-length": {resolver.Request{PromptLength: 3}, "dpt", false, nil},
		"method":        {resolver.Request{Method: "dpt"}, "dpt", false, nil},
		"lr":            {resolver.Request{LR: new(0.1)}, "head", true, []string{"lr"}},
	} {
		c.request.Model = "model"
		c.request.Data = "data"
		s := resolve(t, c.request, job.Encoder)

		assert.Equal(t, c.method, s.Method, name)
		assert.Equal(t, job.HeadLinear, s.Head, name)
		assert.Equal(t, c.onlyFitsHead, s.OnlyFitsHead(), name)
		assert.Equal(t, c.unused, slices.Sorted(maps.Keys(s.Unused())), name)
	}
}

// No value of head helps, so the error must not suggest one.
func TestEncoderCannotGenerate(t *testing.T) {
	for _, head := range []string{job.HeadLinear, job.HeadLM} {
		request := resolver.Request{Model: "model", Data: "data", Task: "record", Head: head}
		_, err := resolver.Resolve(request, resolver.Inputs{Family: job.Encoder})
		assert.ErrorContains(t, err, "choose a model that generates text", head)
	}
}

func TestGenerationRecipe(t *testing.T) {
	type resolved struct {
		layers, optimizer string
		lr                float64
		initFrom          string
	}
	const t5, decoder = job.EncoderDecoder, job.Decoder

	for _, c := range []struct {
		family  job.Family
		request resolver.Request
		want    resolved
	}{
		{t5, resolver.Request{}, resolved{"all", "muon", 0.3, ""}},
		{t5, resolver.Request{Optimizer: "adamw"}, resolved{"all", "adamw", 0.3, ""}},
		{t5, resolver.Request{Method: "dpt"}, resolved{"input", "adamw", 2, "vocabulary"}},
		{t5, resolver.Request{Method: "dpt", Optimizer: "muon"}, resolved{"input", "muon", 10, "vocabulary"}},
		{t5, resolver.Request{Method: "dpt", InitText: "text"}, resolved{"input", "adamw", 2, ""}},
		{t5, resolver.Request{InitText: "text"}, resolved{"input", "adamw", 2, ""}},
		{t5, resolver.Request{Method: "pt"}, resolved{"", "adamw", 30, "vocabulary"}},
		{t5, resolver.Request{Method: "respt"}, resolved{"", "adamw", 1, "vocabulary"}},
		{t5, resolver.Request{Task: "cb"}, resolved{"input", "adamw", 0.3, "vocabulary"}},

		{decoder, resolver.Request{}, resolved{"all", "muon", 0.1, ""}},
		{decoder, resolver.Request{PromptLayers: "input"}, resolved{"input", "muon", 0.03, "vocabulary"}},
		{decoder, resolver.Request{PromptLayers: "input", Optimizer: "adamw"},
			resolved{"input", "adamw", 0.01, "vocabulary"}},
		{decoder, resolver.Request{Method: "lora"}, resolved{"", "adamw", 0.003, ""}},
	} {
		c.request.Recipe = resolver.Standard
		if c.request.Task == "" {
			c.request.Task = "pairs"
		}
		s := resolve(t, c.request, c.family)
		assert.Equal(t, c.want, resolved{s.PromptLayers, s.Optimizer, s.LR, s.InitFrom}, "%s: %+v", c.family, c.request)
	}
}

func TestOnlyInputPromptsOnANewTaskClipTightly(t *testing.T) {
	type request = resolver.Request
	const t5 = job.EncoderDecoder

	for name, c := range map[string]struct {
		family  job.Family
		request request
		want    float64
	}{
		"own data":           {t5, request{Task: "pairs", Method: "dpt"}, 0.01},
		"Muon":               {t5, request{Task: "pairs", Method: "dpt", Optimizer: "muon"}, 1},
		"named layers":       {t5, request{Task: "pairs", PromptLayers: "input"}, 0.01},
		"only a text":        {t5, request{Task: "pairs", InitText: "Answer", Optimizer: "adamw"}, 0.01},
		"per-layer DPT":      {t5, request{Task: "pairs", Optimizer: "adamw"}, 1},
		"prompt tuning":      {t5, request{Task: "pairs", Method: "pt"}, 0.01},
		"a residual prompt":  {t5, request{Task: "pairs", Method: "respt"}, 0.01},
		"pt on SuperGLUE":    {t5, request{Task: "cb", Method: "pt"}, 1},
		"SuperGLUE":          {t5, request{Task: "cb", Method: "dpt"}, 1},
		"the paper's recipe": {t5, request{Task: "pairs", Method: "dpt", Recipe: resolver.Paper}, 1},
		"decoder-only":       {job.Decoder, request{Task: "pairs", Method: "dpt", Optimizer: "adamw"}, 1},
	} {
		c.request.Model = "model"
		c.request.Data = "data"
		assert.Equal(t, c.want, resolve(t, c.request, c.family).MaxGradNorm, name)
	}
}

func TestMethodNameFixesThePromptLayers(t *testing.T) {
	jobs := map[job.Family][]resolver.Request{
		job.EncoderDecoder: {{Task: "cb"}, {Task: "pairs"}, {Task: "cb", Head: job.HeadLinear}},
		job.Encoder:        {{Task: "cb"}},
		job.Decoder:        {{Task: "pairs"}},
	}
	for family, requests := range jobs {
		for _, request := range requests {
			for _, recipe := range resolver.Recipes {
				request.Recipe = recipe
				with := func(method, layers string) job.Settings {
					request := request
					request.Method = method
					request.PromptLayers = layers
					return resolve(t, request, family).Settings
				}

				assert.Equal(t, with("", "input"), with("dpt", ""), "%s: %+v", family, request)
				assert.Equal(t, with("dpt", "all"), with("per-layer-dpt", ""), "%s: %+v", family, request)
				assert.Equal(t, with("dpt", "decoder"), with("per-layer-dpt", "decoder"), "%s: %+v", family, request)
			}
		}
	}
}

func TestPerLayerDPTIsListedUnderItsName(t *testing.T) {
	s := resolve(t, resolver.Request{Task: "pairs", Recipe: resolver.Standard}, job.EncoderDecoder)
	assert.Contains(t, s.Origins, resolver.Origin{Name: "method", Value: "per-layer-dpt", Source: resolver.FromDefault})
}

func TestPerLayerDPTRefusesTheInputLayer(t *testing.T) {
	request := resolver.Request{Method: "per-layer-dpt", PromptLayers: "input"}
	_, err := resolver.Resolve(request, resolver.Inputs{Family: job.EncoderDecoder})

	var refusal *job.SettingError
	require.ErrorAs(t, err, &refusal)
	assert.Equal(t, "prompt-layers", refusal.Name)
}

func TestDefaultPromptShape(t *testing.T) {
	for name, c := range map[string]struct {
		request      resolver.Request
		family       job.Family
		length, rank int
	}{
		"generation":      {resolver.Request{Task: "pairs"}, job.EncoderDecoder, 32, 16},
		"decoder-only":    {resolver.Request{Task: "pairs"}, job.Decoder, 32, 16},
		"a short prompt":  {resolver.Request{Task: "pairs", PromptLength: 10}, job.EncoderDecoder, 10, 5},
		"a long prompt":   {resolver.Request{Task: "pairs", PromptLength: 100}, job.EncoderDecoder, 100, 16},
		"an input prompt": {resolver.Request{Task: "pairs", PromptLayers: "input"}, job.EncoderDecoder, 20, 8},
		"SuperGLUE":       {resolver.Request{Task: "cb"}, job.EncoderDecoder, 20, 8},
		"an encoder":      {resolver.Request{Task: "cb", Method: "dpt"}, job.Encoder, 4, 2},
	} {
		c.request.Model = "model"
		c.request.Data = "data"
		s := resolve(t, c.request, c.family)

		assert.Equal(t, c.length, s.PromptLength, name)
		assert.Equal(t, c.rank, s.Bottleneck, name)
	}
}

func TestUnusedSettings(t *testing.T) {
	for _, c := range []struct {
		method, initFrom string
		steps            int64
		want             []string
	}{
		{"dpt", "gaussian", 0, nil},
		{"dpt", "uniform", 5, []string{"epochs", "init-std"}},
		{"lora", "", 0, []string{"init-std", "prompt-length"}},
		{"ft", "", 0, []string{"init-std", "prompt-length"}},
	} {
		request := resolver.Request{
			Method: c.method, InitFrom: c.initFrom, Steps: c.steps, PromptLength: 4, InitStd: 2, Epochs: 3,
		}
		unused := resolve(t, request, job.EncoderDecoder).Unused()
		assert.Equal(t, c.want, slices.Sorted(maps.Keys(unused)), "%+v", c)
	}
}

func TestUnusedSettingsWithAnInitialAdapter(t *testing.T) {
	for _, c := range []struct {
		family  job.Family
		method  string
		request resolver.Request
		want    []string
	}{
		{job.EncoderDecoder, "dpt", resolver.Request{InitStd: 2, MaxTargetLength: 5}, []string{"init-std"}},
		{
			job.Encoder, "head", resolver.Request{Steps: 1, EvalEvery: new(int64(3)), MaxTargetLength: 5},
			[]string{"eval-every", "init", "max-target-length"},
		},
	} {
		initial := &job.SavedAdapter{Path: "run"}
		initial.Method = c.method
		if c.method == "dpt" {
			initial.Bottleneck = 2
		}
		c.request.Init = initial.Path

		resolved, err := resolver.Resolve(c.request, resolver.Inputs{Family: c.family, Initial: initial})
		require.NoError(t, err, c.method)
		assert.Equal(t, c.want, slices.Sorted(maps.Keys(resolved.Unused())), c.method)
	}
}
