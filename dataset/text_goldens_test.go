package dataset

import (
	"encoding/json"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestTextGoldens scores a thousand random predictions of free text and of classes. The wanted
// scores come from rouge_score, sacrebleu and scikit-learn; see testdata/make_text_goldens.py.
func TestTextGoldens(t *testing.T) {
	data, err := os.ReadFile("testdata/text_goldens.json")
	if err != nil {
		t.Fatal(err)
	}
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
	if err := json.Unmarshal(data, &g); err != nil {
		t.Fatal(err)
	}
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
		if err := json.Unmarshal(e[0], &prediction); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(e[1], &answers); err != nil {
			t.Fatal(err)
		}
		var texts []string
		for _, a := range answers {
			texts = append(texts, join(a))
		}
		examples, predictions = append(examples, Example{Answers: texts}), append(predictions, join(prediction))
	}
	compareScores(t, "", examples, predictions, g.Scores)
	for i, want := range g.Bleu {
		if got := bleu(&Split{Eval: examples[i : i+1]}, predictions[i:i+1]); math.Abs(got-want) > 1e-7 {
			t.Errorf("BLEU of %q for %q is %v, want %v", predictions[i], examples[i].Answers, got, want)
		}
	}

	// Score the classes, and then again with the last two labels merged.
	var classes, two []Example
	for _, l := range g.Classes.Labels {
		classes, two = append(classes, Example{Label: int(l - '0')}), append(two, Example{Label: min(int(l-'0'), 1)})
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
	s := &Split{Task: task, Name: "test", Template: DPT, Labeled: true, Eval: examples}
	got, err := s.Score(predictions)
	if err != nil || len(predictions) != 1000 || len(got) != len(want) || len(want) == 0 {
		t.Fatalf("%d predictions have the metrics %v, error %v, want 1000 with %v", len(predictions), got, err, names)
	}
	for _, m := range got {
		if math.Abs(m.Value-want[m.Name]) > 1e-9 {
			t.Errorf("%s is %v, want %v", m.Name, m.Value, want[m.Name])
		}
	}
}
