package dataset

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/internal/rows"
)

func TestSplitMustFitInMemory(t *testing.T) {
	task, err := Lookup("pairs")
	require.NoError(t, err)
	row := fmt.Sprintf(`{"source": %q, "target": "b"}`+"\n", strings.Repeat("a", 1<<20))
	files := fstest.MapFS{"val.jsonl": {Data: []byte(strings.Repeat(row, 20))}}
	read := func(available int64) error {
		r := newSplitReader(task, splitVal, DPT, nil)
		r.available = available
		return r.readFile(files, "val.jsonl", rows.MaxRow)
	}

	assert.NoError(t, read(80e6))
	assert.ErrorContains(t, read(70e6), "the first 18 examples need all of the 0.07 GB of available memory")
}
