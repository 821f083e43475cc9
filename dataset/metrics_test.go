package dataset

import (
	"encoding/json"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestMetrics(t *testing.T) {
	m := Metrics{{"f1", 50}, {"em", 25.125}}
	assert.Equal(t, 37.5625, m.Primary())
	assert.Zero(t, (Metrics)(nil).Primary(), "Primary of no metrics")

	v, ok := m.Get("em")
	assert.Equal(t, 25.125, v)
	assert.Truef(t, ok, "%v", ok)

	_, ok = m.Get("accuracy")
	assert.False(t, ok, "got an accuracy, want none")
	assert.Equal(t, "f1 50.00, em 25.12", m.String())
}

func TestMetricsJSON(t *testing.T) {
	m := Metrics{{"f1", 50}, {"em", 25.125}}
	text, err := json.Marshal(map[string]any{"metrics": m})
	require.NoError(t, err)
	assert.Equal(t, `{"metrics":{"f1":50,"em":25.125}}`, string(text))

	var back struct{ Metrics Metrics }
	require.NoError(t, json.Unmarshal(text, &back))
	assert.Equal(t, m, back.Metrics)

	text, err = json.Marshal(Metrics{})
	require.NoError(t, err)
	assert.Equal(t, `{}`, string(text))

	_, err = json.Marshal(Metrics{{"f1", math.NaN()}})
	assert.Error(t, err, "NaN becomes JSON")

	for _, bad := range []string{`[1]`, `{"f1":"x"}`, `3`} {
		assert.Errorf(t, json.Unmarshal([]byte(bad), &m), "%s is read as metrics", bad)
	}
}

func TestScoreRefuses(t *testing.T) {
	s := loadEmbedded(t, "cb", "val", DPT)
	_, err := s.Score(make([]string, len(s.Eval)-1))
	assert.Error(t, err, "too few predictions are scored")

	for _, s := range []*Split{{}, {Task: s.Task, Labeled: true}} {
		_, err := s.Score(nil)
		assert.Errorf(t, err, "%+v is scored", s)
	}
}

func TestUnsuitableMetrics(t *testing.T) {
	task := must(NewTask(TaskConfig{Name: "t", Source: "{x}", Answer: "y", Metrics: []string{"em", "bleu", "rougeL"}}))
	for text, want := range map[string][]string{
		"The café is open.": nil, "Лампа горит.": {"rougeL"}, "灯亮着": {"bleu", "rougeL"},
	} {
		assert.Equal(t, want, task.UnsuitableMetrics(text), text)
	}
}

func TestPaperTemplateAlsoWeighsQueriesByTheirAnswers(t *testing.T) {
	eval := []Example{{Answers: []string{"Ada", "Ada Lovelace", "Lovelace"}}, {Answers: []string{"Gus"}}}
	predictions := []string{"Ada", "Eli"}
	perQuery := Metrics{{"f1", 50}, {"em", 50}}

	for template, want := range map[Template]Metrics{
		Paper: append(slices.Clone(perQuery), Metric{"f1_per_answer", 75}),
		T5:    perQuery,
	} {
		split := Split{Task: must(Lookup("record")), Template: template, Labeled: true, Eval: eval}
		got, err := split.Score(predictions)
		require.NoError(t, err)
		assert.Equal(t, want, got, template)
		assert.Equal(t, 50.0, got.Primary(), "SuperGLUE's score counts each query once")
	}
}
