package rows

import (
	"io"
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

// firstError reads a table with the field "text" until it fails or ends.
func firstError(table string, columns ...string) error {
	opt := Options{Dialect: Dialect{Columns: columns}, Fields: []string{"text"}, MaxRow: MaxRow}
	r, err := OpenTable(strings.NewReader(table), ".csv", opt)
	for err == nil {
		_, err = r.Next()
	}
	return err
}

func TestCodeFenceIsNoRow(t *testing.T) {
	for _, table := range []string{
		"```csv\ntext,label\n```,code\n```\n",
		"Here it is:\n\n  ````\ntext,label\na,b\n  ```` \n",
		"``` CSV title=\"a.csv\"\ntext,label\na,b\n```\n",
		"~~~\ntext,label\na,b\n~~~\n",
		"```csv,\ntext,label\na,b\n```,\n",
		"```csv\ntext\na\n```\n",
	} {
		assert.ErrorContains(t, firstError(table), "code fence", table)
	}
	assert.ErrorContains(t, firstError("```csv\na,b\n```\n", "text", "label"), "line 1 opens a code fence")

	for _, table := range []string{
		"text,label\n```,code\n```\n",
		"# title\ntext\n```\n",
		"Report\n~~~~~~\n\ntext,label\n~~~,text\n~~~\n",
	} {
		assert.ErrorIs(t, firstError(table), io.EOF, table)
	}
	assert.ErrorIs(t, firstError("```,code\n", "text", "label"), io.EOF)
	assert.ErrorIs(t, firstError("~~~ great ~~~\n", "text"), io.EOF)
}
