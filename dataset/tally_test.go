package dataset

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// randomSplit returns rows and predictions that have all metrics of free text, or of classes in groups.
func randomSplit(t testing.TB, rows int, freeText bool) (s *Split, predictions []string) {
	config := TaskConfig{Name: "t", Source: "{x}", Answer: "y"}
	config.Metrics = []string{"rougeL", "rouge1", "rouge2", "exact_match", "bleu"}
	if !freeText {
		config.Metrics = []string{"accuracy", "f1_macro", "f1", "f1a", "em"}
		config.Labels = []Label{{Data: "0"}, {Data: "1"}}
	}
	task, err := NewTask(config)
	require.NoError(t, err)

	random := rand.New(rand.NewPCG(1, 2))
	text := func() string { return fmt.Sprint(random.Perm(3), " a b c d ", random.IntN(3)) }
	s = &Split{Task: task, Template: DPT, Labeled: true}
	for i := range rows {
		e := Example{Source: fmt.Sprint(i), Label: -1, Answers: []string{text()}}
		prediction := text()
		if !freeText {
			e = Example{Group: fmt.Sprint(i / 3), Label: random.IntN(2)}
			prediction = []string{"0", "1", "?"}[random.IntN(3)]
		}
		s.Eval = append(s.Eval, e)
		predictions = append(predictions, prediction)
	}
	return s, predictions
}

// With whole weights, a tally gives the score of a split that repeats its rows, or their groups.
func TestWeightsAreScoredLikeRepeatedRows(t *testing.T) {
	for freeText, perGroup := range map[bool]int{true: 1, false: 3} {
		s, predictions := randomSplit(t, 30, freeText)
		tally, err := s.Tally(predictions)
		require.NoError(t, err)

		repeated := &Split{Task: s.Task, Template: DPT, Labeled: true}
		var repeatedPredictions []string
		var weights []float64
		for i, e := range s.Eval {
			times := i / perGroup % 4
			weights = append(weights, float64(times))
			for range times {
				e.Source += "'"
				e.Group += strings.Repeat("'", perGroup/3)
				repeated.Eval = append(repeated.Eval, e)
				repeatedPredictions = append(repeatedPredictions, predictions[i])
			}
		}
		want, err := repeated.Score(repeatedPredictions)
		require.NoError(t, err)
		for i, m := range tally {
			sums := m.sum(make([]fraction, len(m.terms)), weights)
			assert.InDelta(t, want[i].Value, m.pooling.score(sums), 1e-9, m.Name)
		}
	}
}

// Runs store this text, so every later release must read it.
const storedTallyOfTwoRows = "H4sIAAAAAAAC/yWLywqAIBBF/2XWLrKlvyISg1gJOooPIqR/byzu6hzO1QMIowMFaG0vaG8QkFMKng6W" +
	"0SGx6ORbBbUK2DlpPhGTHp/fanN54iKk4S+WmWopFqbrTMH9KM3DewFbcaDfcAAAAA=="

func TestStoredTally(t *testing.T) {
	var stored Tally
	require.NoError(t, stored.UnmarshalText([]byte(storedTallyOfTwoRows)))
	assert.Equal(t, Metrics{{"accuracy", 50}}, stored.Metrics())

	for _, freeText := range []bool{true, false} {
		s, predictions := randomSplit(t, 30, freeText)
		tally, err := s.Tally(predictions)
		require.NoError(t, err)
		text, err := tally.MarshalText()
		require.NoError(t, err)

		require.NoError(t, stored.UnmarshalText(text))
		assert.Equal(t, tally.Metrics().String(), stored.Metrics().String())
		assert.Error(t, stored.UnmarshalText(text[:len(text)-8]))
	}

	text, err := Tally{{Name: "f1", pooling: meanOfAll, units: 1, terms: [][]term{{{unit: 1}}}}}.MarshalText()
	require.NoError(t, err)
	assert.ErrorContains(t, stored.UnmarshalText(text), "corrupt")
}

func FuzzStoredTally(f *testing.F) {
	f.Add(storedTallyOfTwoRows)
	f.Fuzz(func(t *testing.T, text string) {
		var tally Tally
		if tally.UnmarshalText([]byte(text)) == nil {
			assert.Len(t, tally.Metrics(), len(tally))
		}
	})
}

// BenchmarkIntervals measures what the intervals of five metrics add to an evaluation of 10,000 rows.
func BenchmarkIntervals(b *testing.B) {
	for name, freeText := range map[string]bool{"labels": false, "text": true} {
		s, predictions := randomSplit(b, 10_000, freeText)
		tally, err := s.Tally(predictions)
		require.NoError(b, err)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				tally.Intervals()
			}
			text, err := tally.MarshalText()
			require.NoError(b, err)
			b.ReportMetric(float64(len(text)), "stored-bytes")
		})
	}
}
