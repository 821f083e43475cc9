package dataset

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// splitWithLabels loads a split of the classes a, b and c whose rows have the given JSON labels.
func splitWithLabels(t *testing.T, multi bool, labels ...string) (*Split, error) {
	t.Helper()
	task, err := NewTask(TaskConfig{
		Name: "t", Source: "{x}", Answer: "y", MultiLabel: multi,
		Labels: []Label{{Data: "a"}, {Data: "b"}, {Data: "c"}},
	})
	require.NoError(t, err)
	var rows []byte
	for i, l := range labels {
		rows = fmt.Appendf(rows, `{"x": "row %d", "y": %s}`+"\n", i, l)
	}
	return Load(fstest.MapFS{"val.jsonl": {Data: rows}}, task, "val", DPT)
}

func TestReport(t *testing.T) {
	s, err := splitWithLabels(t, false, `"a"`, `"a"`, `"a"`, `"a"`, `"b"`, `"b"`)
	require.NoError(t, err)
	r := s.Report([]string{"?", "b", "b", "a", "b", "b"})
	want := []ClassReport{{"a", 100, 25, 40, 4, 1, 1}, {"b", 50, 100, 400.0 / 6, 2, 2, 4}}
	assert.Equal(t, want, r.Classes)
	assert.Equal(t, []Confusion{{"a", "b", 2}, {"a", "(no valid label)", 1}}, r.Confusions)

	expected := (Sample{"row 0", "a", "?"})
	require.Len(t, r.Samples, 6)
	assert.Equal(t, expected, r.Samples[0])
}

func TestMultiLabel(t *testing.T) {
	s, err := splitWithLabels(t, true, `["c", "a"]`, `"b,a"`, `[]`, `"[1]"`)
	require.NoError(t, err)
	got, err := s.Score([]string{"a, c", "a", "", "b, c"})
	want := "f1_micro 80.00, f1_macro 77.78, accuracy 50.00"
	require.NoError(t, err)
	assert.Equal(t, want, got.String())

	for _, bad := range []string{`["d"]`, `[0, 1, 0]`, `[null]`, `{}`, `null`} {
		_, err := splitWithLabels(t, true, bad)
		assert.ErrorContainsf(t, err, `"y"`, "%s, want an error that names the field", bad)
	}
}

func TestConfusionsCountEveryError(t *testing.T) {
	s, err := splitWithLabels(t, false, `"a"`, `"b"`)
	require.NoError(t, err)
	predictions := []string{"a", "a"}
	for i := range 15 {
		s.Eval = append(s.Eval, Example{Label: -1, Unseen: []string{fmt.Sprint("new ", max(i, 2))}})
		predictions = append(predictions, "c")
	}

	list := s.Report(predictions).Confusions
	require.Len(t, list, reportedConfusions+1)
	assert.Equal(t, Confusion{"new 2", "c", 3}, list[0])
	assert.Equal(t, Confusion{"b", "a", 1}, list[1])
	assert.Equal(t, Confusion{"(4 other pairs)", "", 4}, list[reportedConfusions])
}

func TestAnyReferenceMakesAnOutputRight(t *testing.T) {
	task, err := Lookup(Pairs)
	require.NoError(t, err)
	s := &Split{Task: task, Template: DPT, Labeled: true}
	for _, row := range [][2]string{{"greet", "hi"}, {"greet", "hello"}, {"part", "bye"}} {
		s.Eval = append(s.Eval, Example{Source: row[0], Target: row[1], Answers: []string{row[1]}})
	}

	r := s.Report([]string{" hello", " hello", "Bye"})
	assert.Equal(t, 1, r.Wrong)
	assert.Equal(t, []Sample{{"part", "bye", "Bye"}}, r.WrongSamples())
}

func TestASampleShowsWhereLongTextsDiffer(t *testing.T) {
	task, err := Lookup(Pairs)
	require.NoError(t, err)
	target := "(" + strings.Repeat("é", 300) + ")"
	s := &Split{Task: task, Template: DPT, Labeled: true}
	s.Eval = []Example{{Source: "x", Target: target, Answers: []string{target}}}

	end := "…" + strings.Repeat("é", 50)
	assert.Equal(t, []Sample{{"x", end + ")", end}}, s.Report([]string{strings.TrimSuffix(target, ")")}).Samples)
	assert.Equal(t, excerpt(target), s.Report([]string{target}).Samples[0].Target)
	assert.Equal(t, excerpt(target), s.Report([]string{"(a)"}).Samples[0].Target)
}
