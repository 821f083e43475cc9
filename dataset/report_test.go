package dataset

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// splitWithLabels loads a split of the classes a, b and c whose rows have the given JSON labels.
func splitWithLabels(t *testing.T, multi bool, labels ...string) (*Split, error) {
	t.Helper()
	task, err := NewTask(TaskConfig{
		Name: "t", Source: "{x}", Answer: "y", MultiLabel: multi,
		Labels: []Label{{Data: "a"}, {Data: "b"}, {Data: "c"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	var rows []byte
	for i, l := range labels {
		rows = fmt.Appendf(rows, `{"x": "row %d", "y": %s}`+"\n", i, l)
	}
	return Load(fstest.MapFS{"val.jsonl": {Data: rows}}, task, "val", DPT)
}

func TestReport(t *testing.T) {
	s, err := splitWithLabels(t, false, `"a"`, `"a"`, `"a"`, `"a"`, `"b"`, `"b"`)
	if err != nil {
		t.Fatal(err)
	}
	r := s.Report([]string{"?", "b", "b", "a", "b", "b"})
	want := []ClassReport{{"a", 100, 25, 40, 4, 1, 1, false}, {"b", 50, 100, 400.0 / 6, 2, 2, 4, false}}
	if !slices.Equal(r.Classes, want) {
		t.Errorf("got %v, want %v", r.Classes, want)
	}
	if want := []Confusion{{"a", "b", 2}, {"a", "(no valid label)", 1}}; !slices.Equal(r.Confusions, want) {
		t.Errorf("got %v, want %v", r.Confusions, want)
	}
	if want := (Sample{"row 0", "a", "?"}); len(r.Samples) != 6 || r.Samples[0] != want {
		t.Errorf("got %v, want 6 samples that start with %v", r.Samples, want)
	}
}

func TestMultiLabel(t *testing.T) {
	s, err := splitWithLabels(t, true, `["c", "a"]`, `"b,a"`, `[]`, `"[1]"`)
	if err != nil {
		t.Fatal(err)
	}
	got, err := s.Score([]string{"a, c", "a", "", "b, c"})
	if want := "f1_micro 80.00, f1_macro 77.78, accuracy 50.00"; err != nil || got.String() != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
	for _, bad := range []string{`["d"]`, `[0, 1, 0]`, `[null]`, `{}`, `null`} {
		if _, err := splitWithLabels(t, true, bad); err == nil || !strings.Contains(err.Error(), `"y"`) {
			t.Errorf("%s: got %v, want an error that names the field", bad, err)
		}
	}
}
