package rows

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// An unclosed quote must not buffer the whole file.
func TestUnclosedQuote(t *testing.T) {
	r, err := OpenTable(strings.NewReader("a\n\""+strings.Repeat("x\n", 1<<20)), ".csv", Options{MaxRow: 1000})
	require.NoError(t, err)
	_, err = r.Next()
	assert.ErrorContains(t, err, "longer than 1000 bytes", "want one about the length of the row")
}

// The opening fence passes for a title, so the closing one would be a row that omits its last column.
func TestClosingCodeFenceIsNoRow(t *testing.T) {
	const table = "text,label\n```,code\n```\n"
	for title, want := range map[string]string{"```csv\n": "code fence", "": ""} {
		r, err := OpenTable(strings.NewReader(title+table), ".csv", Options{Fields: []string{"text"}, MaxRow: MaxRow})
		require.NoError(t, err)
		_, err = r.Next()
		require.NoError(t, err)

		if _, err = r.Next(); want == "" {
			assert.NoError(t, err)
		} else {
			assert.ErrorContains(t, err, want)
		}
	}
}
