package dataset

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestTextGoldens scores a thousand random predictions of free text and of classes. The wanted
// scores come from rouge_score, sacrebleu and scikit-learn; see testdata/make_text_goldens.py.
func TestTextGoldens(t *testing.T) {
	data, err := os.ReadFile("testdata/text_goldens.json")
	require.NoError(t, err)
	var g struct {
		Words    []string
		Scores   map[string]float64
		Bleu     []float64
		Examples [][2]json.RawMessage
		Classes  struct {
			Labels, Predictions string
			Scores              map[string]float64
			TwoPredictions      string             `json:"two_predictions"`
			TwoScores           map[string]float64 `json:"two_scores"`
		}
	}
	require.NoError(t, json.Unmarshal(data, &g))

	join := func(words []int) string {
		var b strings.Builder
		for _, i := range words {
			b.WriteString(g.Words[i])
		}
		return b.String()
	}

	var examples []Example
	var predictions []string
	for _, e := range g.Examples {
		var prediction []int
		var answers [][]int
		require.NoError(t, json.Unmarshal(e[0], &prediction))
		require.NoError(t, json.Unmarshal(e[1], &answers))
		var texts []string
		for _, a := range answers {
			texts = append(texts, join(a))
		}
		examples, predictions = append(examples, Example{Answers: texts}), append(predictions, join(prediction))
	}

	// The golden is SQuAD 1.1's F1, which gives no credit for a correct empty prediction.
	for i, e := range examples {
		if isEmptyText(predictions[i]) && slices.ContainsFunc(e.Answers, isEmptyText) {
			g.Scores["f1"] += 100 / float64(len(examples))
		}
	}

	compareScores(t, "", examples, predictions, g.Scores)
	for i, want := range g.Bleu {
		one := &Split{Eval: examples[i : i+1]}
		got := one.tally(metricTable["bleu"][0], predictions[i:i+1]).value()
		assert.InDeltaf(t, want, got, 1e-7,
			"BLEU of %q for %q is %v, want %v", predictions[i], examples[i].Answers, got, want)
	}

	// Score the classes, and then again with the last two labels merged.
	var classes, two []Example
	for _, l := range g.Classes.Labels {
		classes = append(classes, Example{Label: int(l - '0')})
		two = append(two, Example{Label: min(int(l-'0'), 1)})
	}
	compareScores(t, `labels = ["0", "1", "2"]`, classes, strings.Split(g.Classes.Predictions, ""), g.Classes.Scores)
	compareScores(t, `labels = ["0", "1"]`, two, strings.Split(g.Classes.TwoPredictions, ""), g.Classes.TwoScores)
}

// compareScores scores predictions by each of the wanted metrics.
func compareScores(t *testing.T, labels string, examples []Example, predictions []string, want map[string]float64) {
	t.Helper()
	names := slices.Sorted(maps.Keys(want))
	task := newTask(t, `
name = "goldens"
source = "{a}"
answer = "b"
metrics = ["`+strings.Join(names, `", "`)+"\"]\n"+labels)

	for i := range examples {
		examples[i].Source = fmt.Sprint(i) // Rows with the same input would be scored as one.
	}
	s := &Split{Task: task, Name: "test", Template: DPT, Labeled: true, Eval: examples}
	got, err := s.Score(predictions)
	require.NoErrorf(t, err, "want 1000 with %v", names)
	require.Lenf(t, predictions, 1000, "want 1000 with %v", names)
	require.Lenf(t, got, len(want), "want 1000 with %v", names)
	require.NotEmptyf(t, want, "want 1000 with %v", names)

	for _, m := range got {
		assert.InDelta(t, want[m.Name], m.Value, 1e-9, m.Name)
	}
}
