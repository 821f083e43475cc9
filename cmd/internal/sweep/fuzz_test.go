package sweep

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// FuzzParse checks that parsed results survive a round trip and that only an incomplete last line
// is dropped.
func FuzzParse(f *testing.F) {
	var good []byte
	for seed := range uint64(2) {
		x := resultWith(seed)
		x.Key = x.Run.Key()
		line, err := json.Marshal(x)
		require.NoError(f, err)
		good = append(append(good, line...), '\n')
	}

	f.Add(good)
	f.Add(good[:len(good)-9])
	f.Add(append(good, good...))
	f.Add([]byte("{}\n"))
	f.Add([]byte("\n"))
	f.Add([]byte(`{"task":"rte","method":"dpt","seed":1,"key":"embedded-rte-dpt-seed1","metrics":{"a":1e999}}` + "\n"))

	f.Fuzz(func(t *testing.T, data []byte) {
		list, size, err := parse("results.jsonl", data)
		if err != nil {
			return
		}
		require.GreaterOrEqual(t, size, int64(0))
		require.LessOrEqual(t, size, int64(len(data)))
		require.Negative(t, bytes.IndexByte(data[size:], '\n'))
		require.Len(t, list, bytes.Count(data[:size], []byte{'\n'}))

		var again []byte
		for _, x := range list {
			line, err := json.Marshal(x)
			require.NoErrorf(t, err, "result %+v", x)
			again = append(append(again, line...), '\n')
		}
		back, _, err := parse("results.jsonl", again)
		require.NoError(t, err)
		if len(list) > 0 {
			assert.Equal(t, list, back)
		}
	})
}
