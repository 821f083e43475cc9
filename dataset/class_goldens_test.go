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
		if err := json.Unmarshal(line, &g); err != nil {
			t.Fatal(err)
		}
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
			if covered[m.Name] = true; !near(m.Value, g.Scores[m.Name]) {
				t.Errorf("%s is %v for %s", m.Name, m.Value, line)
			}
		}
		classes := s.Report(g.Predictions).Classes
		for _, c := range classes {
			got := []float64{c.Precision, c.Recall, c.F1, float64(c.Support)}
			if !slices.EqualFunc(got, g.Report[c.Label], near) {
				t.Errorf("class %s has %v for %s", c.Label, got, line)
			}
		}
		if !g.Multi && len(classes) != len(g.Report) {
			t.Errorf("the report has %d classes for %s", len(classes), line)
		}
	}
	for name, variants := range metricTable {
		if variants[0].needs != freeText && !covered[name] {
			t.Errorf("metric %s has no goldens", name)
		}
	}
}
