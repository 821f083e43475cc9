package settings_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/settings"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

// labeledTexts returns a request to classify n rows with an encoder. text returns that of row i.
func labeledTexts(t *testing.T, n int, text func(i int) string) settings.Request {
	rows := []byte("text,label\n")
	for i := range n {
		rows = fmt.Appendf(rows, "%s,%s\n", text(i), []string{"no", "yes"}[i%2])
	}
	path := filepath.Join(t.TempDir(), "train.csv")
	testutil.WriteFile(t, path, rows)
	return settings.Request{
		Model: encoderDir, Data: path, Columns: &settings.Columns{Text: []string{"text"}, Label: "label"},
	}
}

func shortText(i int) string { return fmt.Sprint("text ", i) }

func loadSettings(t *testing.T, request settings.Request) job.Settings {
	t.Helper()
	s, err := settings.Load(t.Context(), request, nil)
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

func TestEncoderOnlyFitsHead(t *testing.T) {
	many := labeledTexts(t, 2100, shortText)
	with := func(change func(*settings.Request)) settings.Request {
		request := many
		change(&request)
		return request
	}

	for name, request := range map[string]settings.Request{
		"few examples":  labeledTexts(t, 1900, shortText),
		"long texts":    labeledTexts(t, 2100, func(i int) string { return strings.Repeat(shortText(i), 60) }),
		"no holdout":    labeledTexts(t, 2100, func(i int) string { return shortText(i % 2) }),
		"few shots":     with(func(r *settings.Request) { r.Shots = 100 }),
		"no evaluation": with(func(r *settings.Request) { r.EvalEvery = new(int64(-1)) }),
		"chosen":        with(func(r *settings.Request) { r.Method = adapter.MethodHead }),
	} {
		s := loadSettings(t, request)
		assert.True(t, s.OnlyFitsHead(), name)
		assert.False(t, s.TaskConfigs[0].Holdout, name)
		assert.Zero(t, s.Patience, name)
	}
}

func TestChoicesDisableTheDefaultEarlyStopping(t *testing.T) {
	many := labeledTexts(t, 2100, shortText)
	for name, change := range map[string]func(*settings.Request){
		"patience":   func(r *settings.Request) { r.Patience = new(0) },
		"steps":      func(r *settings.Request) { r.Steps = 50 },
		"eval-every": func(r *settings.Request) { r.EvalEvery = new(int64(5)) },
		"method":     func(r *settings.Request) { r.Method = "dpt" },
	} {
		request := many
		change(&request)
		s := loadSettings(t, request)
		assert.Equal(t, "dpt", s.Method, name)
		assert.Zero(t, s.Patience, name)
	}
}
