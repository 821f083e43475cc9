package dataset

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestJSONLayouts(t *testing.T) {
	for _, c := range []struct {
		source, doc string
		columns     []string
	}{
		{"{x}", `{"x":{"9":"a, 1","10":"b"},"y":{"10":"q","9":"p"}}`, nil},
		{"{x}", `{"x":["a, 1","b"],"y":["p","q"]}`, nil},
		{"{x}", `{"train":{"x":["a, 1","b"],"y":["p","q"]}}`, nil},
		{"{x}", `{"columns":["y","x"],"index":[0,1],"data":[["p","a, 1"],["q","b"]]}`, nil},
		{"{x}", `{"train":{"9":{"x":["a",1],"y":"p"},"10":{"x":["b"],"y":["q","r"]}}}`, nil},
		{"{x.t}", `[{"x":[{"t":"a"},{"t":1}],"y":"p"},{"x":{"t":"b"},"y":"q"}]`, nil},
		{"{x}", "[\"a, 1\",\"p\"]\n[\"b\",\"q\"]", []string{"x", "y"}},
	} {
		dialect := Dialect{Columns: c.columns}
		task := must(NewTask(TaskConfig{
			Name: "t", Source: c.source, Answer: "y", TargetList: ListReferences, Dialect: dialect,
		}))
		split, err := Load(fstest.MapFS{"train.json": {Data: []byte(c.doc)}}, task, "train", DPT)
		require.NoError(t, err, c.doc)
		got := ""
		for _, e := range split.Train {
			got += e.Source + "=" + e.Target + ";"
		}
		assert.Equal(t, "a, 1=p;b=q;", got, c.doc)
	}
}

func TestRunDirectoryDoesNotHideData(t *testing.T) {
	files := fstest.MapFS{"train.csv": {Data: []byte("x,y\na,b\n")}, "t/eval.jsonl": {}}
	task := must(NewTask(TaskConfig{Name: "t", Source: "{x}", Answer: "y"}))
	_, err := Load(files, task, "train", DPT)
	assert.NoError(t, err)
}
