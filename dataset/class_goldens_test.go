package dataset

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// TestClassGoldens compares every classification metric and the per-class report with scikit-learn
// on random labels, including absent and unseen classes; see testdata/make_class_goldens.py.
func TestClassGoldens(t *testing.T) {
	near := func(a, b float64) bool { return math.Abs(a-b) < 1e-6 }
	covered := map[string]bool{}
	for line := range bytes.Lines(testutil.ReadFile(t, "testdata/class_goldens.jsonl")) {
		var g struct {
			Classes, Labels, Predictions []string
			Multi                        bool
			Scores                       map[string]float64
			Report                       map[string][]float64
		}
		require.NoError(t, json.Unmarshal(line, &g))

		d := TaskConfig{Name: "t", Source: "{x}", Answer: "y", MultiLabel: g.Multi}
		d.Metrics = slices.Sorted(maps.Keys(g.Scores))
		for _, class := range g.Classes {
			d.Labels = append(d.Labels, Label{Data: class})
		}

		data := []byte("x,y\n")
		for i, label := range g.Labels {
			data = fmt.Appendf(data, "%d,%q\n", i, label)
		}

		s := must(Load(fstest.MapFS{"test.csv": {Data: data}}, must(NewTask(d)), "test", ""))
		for _, m := range must(s.Score(g.Predictions)) {
			covered[m.Name] = true
			assert.Truef(t, near(m.Value, g.Scores[m.Name]), "%s is %v for %s", m.Name, m.Value, line)
		}

		classes := s.Report(g.Predictions).Classes
		for _, c := range classes {
			got := []float64{c.Precision, c.Recall, c.F1, float64(c.Support)}
			assert.Truef(t, slices.EqualFunc(got, g.Report[c.Label], near),
				"class %s has %v for %s", c.Label, got, line)
		}

		if !g.Multi {
			assert.Lenf(t, classes, len(g.Report), "classes for %s", line)
		}
	}

	for name, variants := range metricTable {
		if variants[0].needs != freeText && variants[0].needs != lists {
			assert.Truef(t, covered[name], "metric %s has no goldens", name)
		}
	}
}

// TestItemGoldens compares every metric of lists with scikit-learn; see
// testdata/make_item_goldens.py.
func TestItemGoldens(t *testing.T) {
	task := must(NewTask(TaskConfig{Name: "t", Source: "{x}", Answer: "y", TargetList: ListSequence}))
	for line := range bytes.Lines(testutil.ReadFile(t, "testdata/item_goldens.jsonl")) {
		var g struct {
			Targets     []json.RawMessage
			Predictions []string
			Scores      map[string]float64
		}
		require.NoError(t, json.Unmarshal(line, &g))

		var data []byte
		for _, target := range g.Targets {
			data = fmt.Appendf(data, `{"x": "a", "y": %s}`+"\n", target)
		}
		got := must(must(Load(fstest.MapFS{"val.jsonl": {Data: data}}, task, "val", "")).Score(g.Predictions))
		for name, variants := range metricTable {
			if variants[0].needs == lists {
				require.Contains(t, g.Scores, name)
				value, _ := got.Get(name)
				assert.InDelta(t, g.Scores[name], value, 1e-9, "%s for %s", name, line)
			}
		}
	}
}
