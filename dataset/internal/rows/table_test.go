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
