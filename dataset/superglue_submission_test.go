package dataset

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestSubmission: lines are as jiant writes them for the leaderboard.
func TestSubmission(t *testing.T) {
	for _, c := range []struct {
		task        string
		lines       int
		predictions []string
		want        string
		invalid     int
	}{
		{"boolq", 2, []string{"1", " 0"}, `{"idx":7,"label":"true"}|{"idx":7,"label":"false"}`, 0},
		{"cb", 1, []string{"2"}, `{"idx":3,"label":"neutral"}`, 0},
		{"cb", 1, []string{"neutral"}, `{"idx":3,"label":"entailment"}`, 1},
		{"copa", 1, []string{"1"}, `{"idx":9,"label":1}`, 0},
		{"rte", 1, []string{"1"}, `{"idx":0,"label":"not_entailment"}`, 0},
		{"wic", 1, []string{"1"}, `{"idx":1,"label":"true"}`, 0},
		{"wsc", 2, []string{"", "Zyx"}, `{"idx":6,"label":"False"}|{"idx":6,"label":"False"}`, 1},
		{"record", 1, []string{`a "b" & c`}, `{"idx":1,"label":"a \"b\" & c"}`, 0},
	} {
		task := lookup(t, c.task)
		s := mustLoadLines(t, c.task, "test", DPT, slices.Repeat([]string{lineOf[c.task]}, c.lines)...)
		got, invalid, err := s.Submission(c.predictions)
		want := strings.ReplaceAll(c.want, "|", "\n") + "\n"
		require.NoError(t, err, c.task)
		assert.Equalf(t, c.invalid, invalid, "%s, lines", c.task)
		assert.Equalf(t, want, string(got), "%s, lines", c.task)

		_, _, err = s.Submission(nil)
		assert.Errorf(t, err, "%s: no predictions are accepted", task)
	}

	own := newTask(t, reviews)
	s, err := Load(fstest.MapFS{"test.csv": {Data: []byte(reviewsCSV)}}, own, "test", "")
	require.NoError(t, err)
	_, _, err = s.Submission([]string{"a", "b", "c"})
	assert.Error(t, err, "a task of one's own has a submission")
	assert.Empty(t, own.SubmissionFile(), "a task of one's own has a submission")
}

// MultiRC's file has a line for each passage.
func TestSubmissionOfPassages(t *testing.T) {
	const rows = `{"idx": 4, "passage": {"text": "T", "questions": [
{"idx": 8, "question": "Q", "answers": [{"idx": 1, "text": "A"}, {"idx": 2, "text": "B"}]},
{"idx": 9, "question": "R", "answers": [{"idx": 3, "text": "C"}]}]}}`
	line := strings.ReplaceAll(rows, "\n", "")
	s := mustLoadLines(t, "multirc", "test", DPT, line, strings.Replace(line, `"idx": 4`, `"idx": 5`, 1))
	got, invalid, err := s.Submission([]string{"1", "0", "x", "0", "1", "1"})
	const want = `{"idx":4,"passage":{"questions":[{"idx":8,"answers":[{"idx":1,"label":1},{"idx":2,"label":0}]},` +
		`{"idx":9,"answers":[{"idx":3,"label":0}]}]}}` + "\n" +
		`{"idx":5,"passage":{"questions":[{"idx":8,"answers":[{"idx":1,"label":0},{"idx":2,"label":1}]},` +
		`{"idx":9,"answers":[{"idx":3,"label":1}]}]}}` + "\n"
	require.NoError(t, err)
	assert.Equal(t, 1, invalid, "lines")
	assert.Equal(t, want, string(got), "lines")
}
