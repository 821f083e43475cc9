package dataset

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// goldens is testdata/metrics_goldens.json, which make_metrics_goldens.py beside it writes; its
// predictions are for the files in testdata/tasks.
type goldens struct {
	Scores []struct {
		Task, Split string
		Template    Template
		Predictions []string
		Metrics     map[string]float64
	}
	Squad []struct {
		Prediction, Target string
		Result             [2]float64
	}
	Words []struct {
		Text  string
		Words []string
	}
	WSC []struct {
		Prediction, Target string
		Result             int
	}
}

func readGoldens(t *testing.T) goldens {
	t.Helper()
	data, err := os.ReadFile("testdata/metrics_goldens.json")
	require.NoError(t, err)
	var g goldens
	require.NoError(t, json.Unmarshal(data, &g))
	require.NotEmpty(t, g.Scores, "a part of the goldens is empty")
	require.NotEmpty(t, g.Squad, "a part of the goldens is empty")
	require.NotEmpty(t, g.Words, "a part of the goldens is empty")
	require.NotEmpty(t, g.WSC, "a part of the goldens is empty")

	return g
}

func TestScoreGoldens(t *testing.T) {
	covered := map[string]int{}
	for _, g := range readGoldens(t).Scores {
		s, err := Load(os.DirFS("testdata/tasks"), lookup(t, g.Task), g.Split, g.Template)
		require.NoError(t, err)
		got, err := s.Score(g.Predictions)
		if !assert.NoErrorf(t, err, "%s %s %s", g.Task, g.Split, g.Template) {
			continue
		}
		assert.Len(t, got, len(g.Metrics), g.Task)

		for _, m := range got {
			want, ok := g.Metrics[m.Name]
			assert.Truef(t, ok, "%s %s %s: %s (%v)", g.Task, g.Split, g.Template, m.Name, ok)
			assert.InDeltaf(t, want, m.Value, 1e-9, "%s %s %s: %s", g.Task, g.Split, g.Template, m.Name)
		}
		covered[g.Task] += len(g.Predictions)
	}

	for _, name := range Tasks() {
		assert.GreaterOrEqualf(t, covered[name], 300, "goldens hold %d predictions of %s", covered[name], name)
	}
}

func TestSquadGoldens(t *testing.T) {
	f1 := metric{count: bestReference(squadF1)}
	exact := metric{count: bestReference(squadExactMatch)}
	g := readGoldens(t)
	for _, w := range g.Words {
		assert.Equalf(t, w.Words, normalizeAnswer(w.Text), "words of %q", w.Text)
	}

	for _, p := range g.Squad {
		s := &Split{Eval: []Example{{Answers: []string{p.Target}}}}
		got := []float64{s.tally(f1, []string{p.Prediction}).value(), s.tally(exact, []string{p.Prediction}).value()}
		assert.InDelta(t, 100*p.Result[0], got[0], 1e-9)
		assert.Equal(t, 100*p.Result[1], got[1])
	}
}

func TestReferentGoldens(t *testing.T) {
	for _, p := range readGoldens(t).WSC {
		got := predictsReferent(p.Prediction, p.Target)
		assert.Equalf(t, p.Result, got, "predictsReferent(%q, %q)", p.Prediction, p.Target)
	}
}
