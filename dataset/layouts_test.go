package dataset

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// loadFile loads the validation split of a task config from one file.
func loadFile(t *testing.T, config, name, text string) (*Split, error) {
	t.Helper()
	return Load(fstest.MapFS{name: {Data: []byte(text)}}, newTask(t, "name = \"t\"\n"+config), "val", DPT)
}

const freeTextConfig = "source = \"{x}\"\nanswer = \"y\"\n"

func TestRowsWithOneInputAreReferences(t *testing.T) {
	s, err := loadFile(t, freeTextConfig, "val.csv", "x,y\na,1\nb,2\na,3\na,1\nA,4\n")
	require.NoError(t, err)

	require.Len(t, s.Eval, 5, "the loss counts every row")
	assert.Equal(t, 2, s.MergedRows())
	assert.Len(t, s.Train, 5, "training keeps every row")
	assert.Equal(t, []string{"1"}, s.Train[0].Answers)

	metrics, err := s.Score([]string{"3", "2", "3", "3", "wrong"})
	require.NoError(t, err)
	assert.InDelta(t, 200.0/3, metrics[0].Value, 1e-9, "two of three inputs")
}

func TestOnlyScoredTextHasReferences(t *testing.T) {
	for name, config := range map[string]string{
		"labels": `labels = ["1", "2"]`,
		"lists":  `target_list = "sequence"`,
	} {
		s, err := loadFile(t, freeTextConfig+config, "val.csv", "x,y\na,1\na,2\n")
		require.NoError(t, err, name)
		assert.Zero(t, s.MergedRows(), name)
	}

	unlabeled := mustLoadLines(t, Pairs, "test", DPT, `{"source": "a"}`, `{"source": "a"}`)
	assert.Len(t, unlabeled.Eval, 2, "every unlabeled row gets a prediction")
}

func TestLocationIsTheLine(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"val.csv":   {"x,y\n\"a\nb\nc\",1\n\nd,2\n", "val.csv:6"},
		"val.jsonl": {"{\"x\": \"a\", \"y\": 1}\n\n{\"x\": \"d\", \"y\": 2}\n", "val.jsonl:3"},
		"val.json":  {`[{"x": "a", "y": 1}, {"x": "d", "y": 2}]`, "val.json: row 2"},
	} {
		s, err := loadFile(t, freeTextConfig, name, c.text)
		require.NoError(t, err, name)
		assert.Equal(t, c.want, s.Eval[1].Location)
	}
}

func TestNullTargetIsNotCalledMissing(t *testing.T) {
	_, err := loadFile(t, freeTextConfig, "val.jsonl", `{"x": "a", "y": null}`)
	assert.ErrorContains(t, err, `field "y" is null`)
}

func TestSQuADLayout(t *testing.T) {
	const document = `{"version": "v2.0", "data": [{"title": "Port", "paragraphs": [
		{"context": "Ann owns it.", "qas": [
			{"id": "1", "question": "Who?", "answers": [{"text": "Ann", "answer_start": 0}, {"text": "She"}]},
			{"id": "2", "question": "Why?", "answers": [], "is_impossible": true}]},
		{"context": "Bo rows.", "qas": [{"id": "3", "question": "Who?", "answers": [{"text": "Bo"}]}]}]}]}`

	s, err := loadFile(t, "source = \"{title}: {question} {context}\"\nanswer = \"answers.text\"", "val.json", document)
	require.NoError(t, err)
	require.Len(t, s.Eval, 3)
	assert.Equal(t, "Port: Who? Ann owns it.", s.Eval[0].Source)
	assert.Equal(t, []string{"Ann", "She"}, s.Eval[0].Answers)
	assert.Equal(t, []string{""}, s.Eval[1].Answers, "an unanswerable question")
	assert.Equal(t, "Port: Who? Bo rows.", s.Eval[2].Source)

	_, err = loadFile(t, "source = \"{paragraphs.context}\"\nanswer = \"title\"", "val.json", document)
	assert.ErrorContains(t, err, "name the columns question, context and answers.text")
}

func TestLineAlignedFilesGetACommand(t *testing.T) {
	_, err := Load(fstest.MapFS{"val.source": {}, "val.target": {}}, lookup(t, Pairs), "val", DPT)
	assert.ErrorContains(t, err, "paste val.source val.target) > val.tsv")

	joined := fstest.MapFS{"val.source": {}, "val.target": {}, "val.tsv": {Data: []byte("source\ttarget\na\tb\n")}}
	_, err = Load(joined, lookup(t, Pairs), "val", DPT)
	assert.NoError(t, err, "after the command")
}

func TestJoinAdviceQuotesPaths(t *testing.T) {
	assert.Contains(t, JoinAdvice("$a b", "`c`", "d;e"), "paste '$a b' '`c`') > 'd;e'")
}
