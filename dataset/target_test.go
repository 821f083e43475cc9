package dataset

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// loadTargets returns a split with one row for each JSON value of its answer.
func loadTargets(split, targetList string, values ...string) (*Split, error) {
	task := must(NewTask(TaskConfig{
		Name: "t", Source: "{x}", Answer: "y", TargetList: targetList,
		Metrics: []string{"exact_match", "em", "f1", "rougeL"},
	}))
	var lines strings.Builder
	for _, value := range values {
		lines.WriteString(`{"x": "input", "y": ` + value + "}\n")
	}
	return Load(fstest.MapFS{split + ".jsonl": {Data: []byte(lines.String())}}, task, split, "")
}

func TestTargets(t *testing.T) {
	for _, c := range []struct {
		value, targetList string
		want              []string
	}{
		{`""`, "", []string{""}},
		{`[]`, "", []string{""}},
		{`["a"]`, "", []string{"a"}},
		{`1.50`, "", []string{"1.50"}},
		{`[1e3, true]`, ListSequence, []string{"1e3, True"}},
		{`"['a', 'b']"`, "", []string{"['a', 'b']"}},
		{`["O", "B-LOC", 3]`, ListSequence, []string{"O, B-LOC, 3"}},
		{`["a", "b"]`, ListReferences, []string{"a", "b"}},
		{`"['a', 'b']"`, ListReferences, []string{"a", "b"}},
		{`"[deleted]"`, ListReferences, []string{"[deleted]"}},
	} {
		s, err := loadTargets("train", c.targetList, c.value)
		require.NoError(t, err, c.value)
		assert.Equal(t, c.want, s.Eval[0].Answers, c.value)
		assert.Equal(t, c.want[0], s.Train[0].Target, c.value)
	}

	_, err := loadTargets("train", "", `["O", "B-LOC"]`)
	assert.ErrorContains(t, err, "set target_list to sequence to generate all of them in order, or to references")
	_, err = loadLines(t, Pairs, "train", DPT, `{"source": "a", "target": ["O", "B-LOC"]}`)
	assert.ErrorContains(t, err, "name the columns instead of the task")
	_, err = loadTargets("train", "", `null`)
	assert.ErrorContains(t, err, `which may be ""`)
}

func TestOnlyABlankTestSplitIsUnlabeled(t *testing.T) {
	assert.False(t, must(loadTargets("test", "", `""`, `""`)).Labeled)
	assert.True(t, must(loadTargets("test", "", `""`, `"a"`)).Labeled)
	assert.True(t, must(loadTargets("val", "", `""`, `""`)).Labeled)
}

func TestEmptyReplyIsLearned(t *testing.T) {
	task := must(NewTask(TaskConfig{Name: "t", Messages: "messages"}))
	row := `{"messages": [{"role": "user", "content": "Any places?"}, {"role": "assistant", "content": ""}]}`
	s, err := Load(fstest.MapFS{"train.jsonl": {Data: []byte(row)}}, task, "train", "")
	require.NoError(t, err)

	_, reply := s.Train[0].Exchange()
	require.NotNil(t, reply)
	assert.Empty(t, reply.Content)
}

func TestFreeTextScores(t *testing.T) {
	for _, c := range []struct{ reference, prediction, want string }{
		{`"15"`, "-1.5", "exact_match 0.00, em 100.00, f1 100.00, rougeL 0.00"},
		{`"Oslo"`, "oslo", "exact_match 0.00, em 100.00, f1 100.00, rougeL 100.00"},
		{`"Oslo"`, " Oslo\n", "exact_match 100.00, em 100.00, f1 100.00, rougeL 100.00"},
		{`""`, "", "exact_match 100.00, em 100.00, f1 100.00, rougeL 0.00"},
		{`""`, "Oslo", "exact_match 0.00, em 0.00, f1 0.00, rougeL 0.00"},
		{`"Oslo"`, "", "exact_match 0.00, em 0.00, f1 0.00, rougeL 0.00"},
	} {
		metrics, err := must(loadTargets("val", "", c.reference)).Score([]string{c.prediction})
		require.NoError(t, err)
		assert.Equal(t, c.want, metrics.String(), "%q for %s", c.prediction, c.reference)
	}
}

func TestPairsAdapterWithFormerMetricsLoads(t *testing.T) {
	metadata := DescribeTasks([]Task{lookup(t, Pairs)}, DPT)
	metadata[TasksKey] = strings.Replace(metadata[TasksKey], "exact_match", "em", 1)
	_, _, err := DescribedTasks(metadata)
	assert.NoError(t, err)
}

func TestListSeparatorJoinsWords(t *testing.T) {
	const config = "name = 't'\nsource = '{words}'\nanswer = 'tags'\ntarget_list = 'sequence'\nlist_separator = ' '\n"
	task := newTask(t, config)
	fsys := fstest.MapFS{"train.jsonl": {Data: []byte(`{"words": ["see", "you", ","], "tags": ["V", "N", "P"]}`)}}
	e := must(Load(fsys, task, "train", "")).Eval[0]
	assert.Equal(t, "see you ,", e.Source)
	assert.Equal(t, "V N P", e.Target)
	assert.Equal(t, []string{"exact_match", "f1"}, task.Metrics(), "a sentence is no set")

	_, err := ParseTaskConfig([]byte(config + "metrics = ['item_f1']"))
	assert.ErrorContains(t, err, "list_separator excludes them")

	_, err = ParseTaskConfig([]byte(strings.Replace(config, "' '", "''", 1)))
	assert.ErrorContains(t, err, "list_separator is empty")
}
