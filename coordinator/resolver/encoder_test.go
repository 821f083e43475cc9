package resolver_test

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

// labeledTexts returns a request to classify n rows with an encoder. text returns that of row i.
func labeledTexts(t *testing.T, n int, text func(i int) string) resolver.Request {
	rows := []byte("text,label\n")
	for i := range n {
		rows = fmt.Appendf(rows, "%s,%s\n", text(i), []string{"no", "yes"}[i%2])
	}
	path := filepath.Join(t.TempDir(), "train.csv")
	testutil.WriteFile(t, path, rows)
	return resolver.Request{
		Model: encoderDir, Data: path, Columns: &resolver.Columns{Text: []string{"text"}, Label: "label"},
	}
}

func shortText(i int) string { return fmt.Sprint("test ", i) }

func loadSettings(t *testing.T, request resolver.Request) job.Settings {
	t.Helper()
	request.Model = cmp.Or(request.Model, "embedded")
	s, err := resolver.Load(t.Context(), request, nil)
	require.NoError(t, err)
	return s
}

func TestEncoderContinuesWithDPTOnManyShortTexts(t *testing.T) {
	spec := load(t, loadSettings(t, labeledTexts(t, 2100, shortText))).Spec
	assert.Equal(t, "dpt", spec.Method)
	assert.Equal(t, adapter.LayersAll, spec.PromptLayers)
	assert.Equal(t, optim.Muon, spec.Optimizer)
	assert.Positive(t, spec.FitExamples(), "the first step fits the head")
	assert.Equal(t, "val", spec.EvalSplit)
	assert.Equal(t, 2, spec.Patience)
	assert.Less(t, int64(spec.Patience)*spec.EvalEvery, spec.Steps, "the job cannot stop early")
}

func TestNamingTheEncodersDefaultMethodChangesNothing(t *testing.T) {
	request := labeledTexts(t, 2100, shortText)
	want := loadSettings(t, request)

	request.Method = adapter.PerLayerDPT
	assert.EqualExportedValues(t, want, loadSettings(t, request))
}

func TestEncoderOnlyFitsHead(t *testing.T) {
	many := labeledTexts(t, 2100, shortText)
	with := func(change func(*resolver.Request)) resolver.Request {
		request := many
		change(&request)
		return request
	}

	for name, request := range map[string]resolver.Request{
		"few examples":  labeledTexts(t, 1900, shortText),
		"long texts":    labeledTexts(t, 2100, func(i int) string { return strings.Repeat(shortText(i), 60) }),
		"no holdout":    labeledTexts(t, 2100, func(i int) string { return shortText(i % 2) }),
		"few shots":     with(func(r *resolver.Request) { r.Shots = 100 }),
		"no evaluation": with(func(r *resolver.Request) { r.EvalEvery = new(int64(-1)) }),
		"chosen":        with(func(r *resolver.Request) { r.Method = adapter.MethodHead }),
	} {
		s := loadSettings(t, request)
		assert.True(t, s.OnlyFitsHead(), name)
		assert.False(t, s.TaskConfigs[0].Holdout, name)
		assert.Zero(t, s.Patience, name)
	}
}

func TestEncoderOnlyFitsHeadForManySmallClasses(t *testing.T) {
	for classes, want := range map[int]string{10: "dpt", 11: "head"} {
		task := &resolver.ColumnTask{Data: "data", Examples: 2000, MeanBytes: 50, Validates: true}
		task.Config = dataset.TaskConfig{Name: dataset.Custom, Source: "{text}", Answer: "label"}
		for i := range classes {
			task.Config.Labels = append(task.Config.Labels, dataset.Label{Data: fmt.Sprint(i)})
		}

		request := resolver.Request{Columns: &resolver.Columns{Text: []string{"text"}, Label: "label"}}
		s, err := resolver.Resolve(request, resolver.Inputs{Family: job.Encoder, Task: task})
		require.NoError(t, err)
		assert.Equal(t, want, s.Method, "%d classes", classes)
	}
}

func TestInputPrefix(t *testing.T) {
	const snapshot = "cache/models--intfloat--e5-base-v2/snapshots/0123456789012345678901234567890123456789"
	trained := func(source, label string) *job.SavedTask {
		classes := []dataset.Label{{Data: label}}
		return &job.SavedTask{Name: dataset.Custom, Source: source, Answer: "label", Classes: classes}
	}
	for name, c := range map[string]struct {
		model   string
		initial *job.SavedTask
		prefix  *string
		want    string
	}{
		"the default encoder": {want: "query: {text}"},
		"a revision":          {model: "intfloat/multilingual-e5-large@main", want: "query: {text}"},
		"a cached snapshot":   {model: snapshot, want: "query: {text}"},
		"another encoder":     {model: "sentence-transformers/all-MiniLM-L6-v2", want: "{text}"},
		"an instruction E5":   {model: "intfloat/multilingual-e5-large-instruct", want: "{text}"},
		"an adapter with it":  {model: "copy", initial: trained("query: {text}", "a"), want: "query: {text}"},
		"a chosen prefix":     {prefix: new("{a}: "), want: "{{a}}: {text}"},
		"an empty prefix":     {prefix: new(""), want: "{text}"},
		"an adapter without":  {initial: trained("{text}", "a"), want: "{text}"},
		"other labels":        {model: "copy", initial: trained("topic: {text}", "z"), want: "{text}"},
		"other columns":       {initial: trained("topic: {body}", "a"), want: "query: {text}"},
	} {
		request := resolver.Request{Model: c.model, Columns: &resolver.Columns{Text: []string{"text"}, Label: "label"}}
		request.SourcePrefix = c.prefix
		config := dataset.TaskConfig{Name: dataset.Custom, Source: "{text}", Answer: "label"}
		config.Labels = []dataset.Label{{Data: "a"}, {Data: "b"}}
		inputs := resolver.Inputs{Family: job.Encoder, Task: &resolver.ColumnTask{Data: "data", Config: config}}
		if c.initial != nil {
			request.Init = "run"
			inputs.Initial = &job.SavedAdapter{Path: "run", Shape: adapter.Shape{Method: "head"}, Task: c.initial}
		}

		s, err := resolver.Resolve(request, inputs)
		require.NoError(t, err, name)
		assert.Equal(t, c.want, s.TaskConfigs[0].Source, name)
	}
}

func TestSourcePrefixIsRefusedWhereItHasNoPlace(t *testing.T) {
	chat := dataset.TaskConfig{Name: "chat", Messages: "messages"}
	for task, want := range map[string]string{
		"cb": "their own prefixes", "pairs": "--text-column source", "chat": "system message",
	} {
		request := resolver.Request{Task: task, TaskConfigs: []dataset.TaskConfig{chat}, SourcePrefix: new("a: ")}
		_, err := resolver.Resolve(request, resolver.Inputs{Family: job.EncoderDecoder})
		assert.ErrorContains(t, err, want, task)
	}
}

func TestChoicesDisableTheDefaultEarlyStopping(t *testing.T) {
	many := labeledTexts(t, 2100, shortText)
	for name, change := range map[string]func(*resolver.Request){
		"patience":   func(r *resolver.Request) { r.Patience = new(0) },
		"steps":      func(r *resolver.Request) { r.Steps = 50 },
		"eval-every": func(r *resolver.Request) { r.EvalEvery = new(int64(5)) },
	} {
		request := many
		change(&request)
		s := loadSettings(t, request)
		assert.Equal(t, "dpt", s.Method, name)
		assert.Zero(t, s.Patience, name)
	}
}
