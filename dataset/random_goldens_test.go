package dataset

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestRandomGoldens scores a thousand random predictions of each task and template. The wanted
// scores come from scikit-learn and the T5 and SuperGLUE code; see testdata/make_random_goldens.py.
func TestRandomGoldens(t *testing.T) {
	data, err := os.ReadFile("testdata/random_goldens.json")
	require.NoError(t, err)
	var goldens []struct {
		Task        string
		Template    Template
		Metrics     map[string]float64
		Pool        []string
		Predictions []int
	}
	require.NoError(t, json.Unmarshal(data, &goldens))

	covered := map[string]bool{}
	for _, g := range goldens {
		task := lookup(t, g.Task)
		s := &Split{Task: task, Name: "both", Template: g.Template, Labeled: true}
		var all []Example
		for _, split := range []string{"train", "val"} {
			part, err := Load(os.DirFS("testdata/tasks"), task, split, g.Template)
			require.NoError(t, err)
			for _, e := range part.Eval {
				e.Group = split + "/" + e.Group
				all = append(all, e)
			}
		}

		var texts []string
		invalid := 0
		for i, p := range g.Predictions {
			s.Eval = append(s.Eval, all[i%len(all)])
			texts = append(texts, g.Pool[p])
			if !slices.Contains(task.Labels(g.Template), g.Pool[p]) {
				invalid++
			}
		}

		assert.Lenf(t, texts, 1000, "%s %s", g.Task, g.Template)
		assert.GreaterOrEqualf(t, invalid, 100, "%s %s", g.Task, g.Template)

		got, err := s.Score(texts)
		if !assert.NoErrorf(t, err, "%s %s", g.Task, g.Template) {
			continue
		}
		assert.Len(t, got, len(g.Metrics), g.Task)

		for _, m := range got {
			want, ok := g.Metrics[m.Name]
			assert.Truef(t, ok, "%s %s: %s (%v)", g.Task, g.Template, m.Name, ok)
			assert.InDeltaf(t, want, m.Value, 1e-9, "%s %s: %s", g.Task, g.Template, m.Name)
		}
		covered[g.Task+" "+string(g.Template)] = true
	}

	for _, name := range Tasks() {
		for _, tmpl := range []Template{DPT, T5} {
			assert.Truef(t, covered[name+" "+string(tmpl)], "no predictions of %s %s", name, tmpl)
		}
	}
}
