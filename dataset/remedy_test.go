package dataset

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func inferFrom(name string, data []byte) error {
	config := TaskConfig{Name: "t", Source: "{text}", Answer: "out"}
	_, err := InferConfig(fstest.MapFS{name: {Data: data}}, config, Inference{File: name})
	return err
}

func TestMissingColumnSuggestsOnlyOptionsOfTheFormat(t *testing.T) {
	err := inferFrom("a.jsonl", []byte(`{"text": "a", "target": "b"}`))
	require.ErrorIs(t, err, ErrMissing)
	assert.NotContains(t, err.Error(), "header")
	assert.ErrorContains(t, inferFrom("a.csv", []byte("text,target\na,b\n")), "header")
}

func TestTruncatedArchiveHasARemedy(t *testing.T) {
	for name, row := range map[string]string{
		"a.jsonl.gz": `{"text": "row %d", "out": "b"}` + "\n", "a.csv.gz": "row %d,b\n",
	} {
		var archive bytes.Buffer
		w := gzip.NewWriter(&archive)
		if name == "a.csv.gz" {
			fmt.Fprintln(w, "text,out")
		}
		for i := range 5000 {
			fmt.Fprintf(w, row, i)
		}
		require.NoError(t, w.Close())

		for _, size := range []int{5, 40, archive.Len() / 2, archive.Len() - 3} {
			err := inferFrom(name, archive.Bytes()[:size])
			assert.ErrorContains(t, err, "is truncated; download or copy it again", "%s, %d bytes", name, size)
		}
	}
}
