package dataset

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestRowWithSeveralQuestions(t *testing.T) {
	row, err := ParseRow([]byte(`{"idx": 0, "passage": {"text": "p", "questions": [
		{"idx": 0, "question": "q", "answers": [{"idx": 0, "text": "a"}, {"idx": 1, "text": "b"}]}]}}`))
	require.NoError(t, err)
	task := lookup(t, "multirc")

	examples, err := task.Examples(DPT, row)
	require.NoError(t, err)
	require.Len(t, examples, 2)
	assert.Equal(t, "question: q answer: a paragraph: p", examples[0].Source)
	assert.Equal(t, "question: q answer: b paragraph: p", examples[1].Source)

	_, err = task.Example(DPT, row)
	assert.ErrorContains(t, err, "2 questions")
}
