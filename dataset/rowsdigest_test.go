package dataset

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
)

func TestRowsDigestIgnoresOnlyTheWording(t *testing.T) {
	digest := func(file, rows, source, answer string) [32]byte {
		task := must(NewTask(TaskConfig{Name: "x", Source: source, Answer: answer}))
		return must(Load(fstest.MapFS{file: {Data: []byte(rows)}}, task, "val", "")).RowsDigest
	}

	const rows = "q,a,b\nsum,1,2\n"
	want := digest("val.csv", rows, "{q}", "a")
	assert.Equal(t, want, digest("val.csv", rows, "answer: {q}", "a"))
	assert.Equal(t, want, digest("val.jsonl", `{"a": 1, "q": "sum"}`, "{q}", "a"))
	assert.NotEqual(t, want, digest("val.csv", rows, "{q}", "b"))
	assert.NotEqual(t, want, digest("val.csv", "q,a,b\nproduct,1,2\n", "{q}", "a"))
}
