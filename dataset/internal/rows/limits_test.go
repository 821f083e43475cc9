package rows

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// allocatedBy returns the bytes that the process allocates during f, so its test must not be parallel.
func allocatedBy(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

// readCost reads the column "text" of a file. It returns the number of rows, the bytes that it has
// allocated, and the error that ended it early.
func readCost(name string, data []byte) (rows, allocated int, err error) {
	allocated = allocatedBy(func() {
		var r Reader
		r, err = Open(nil, bytes.NewReader(data), name, Options{Fields: []string{"text"}, MaxRow: MaxRow})
		for err == nil {
			if _, err = r.Next(); err == nil {
				rows++
			}
		}
	})
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return rows, allocated, err
}

// The limit of sysmem.ReadAll leaves room only for the copies that it makes itself.
func TestDocumentIsNotCopiedForItsRows(t *testing.T) {
	row := `{"text": "lamp", "page": "` + strings.Repeat("x", 1000) + `"}`
	data := []byte("[" + strings.Repeat(row+",", 7999) + row + "]")
	// io.ReadAll allocates more if the reads are short, as those of the text's decoder are.
	reading := allocatedBy(func() { _, _ = io.ReadAll(iotest.OneByteReader(bytes.NewReader(data))) })

	rows, allocated, err := readCost("rows.json", data)
	require.NoError(t, err)
	assert.Equal(t, 8000, rows)
	assert.Less(t, allocated, reading+len(data)/2)
}

// See testdata/make_long_list_parquet.py.
func TestLongListInParquetIsRefusedBeforeItIsDecoded(t *testing.T) {
	_, allocated, err := readCost("rows.parquet", testutil.ReadFile(t, "testdata/long_list.parquet"))
	assert.ErrorContains(t, err, `field "text": a page has 34000000 values`)
	assert.Less(t, allocated, 8<<20)
}

func TestRowOfDelimitersCostsNoMoreThanTheMostColumns(t *testing.T) {
	rows, allocated, err := readCost("rows.csv", []byte("text,label\na,b\n"+strings.Repeat(",", 16<<20)))
	assert.ErrorIs(t, err, errTooManyColumns)
	assert.Equal(t, 1, rows)
	assert.Less(t, allocated, 64*maxColumns)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// A decompressor returns a long line in small pieces. Whatever is still buffered when the next one
// arrives is searched for a line ending again, which takes quadratic time.
func TestLongLineIsSearchedOnce(t *testing.T) {
	const size, piece = 4 << 20, 64
	source := strings.NewReader(strings.Repeat("x", size) + "\n")
	var lines *Lines
	searched := 0
	lines = NewLines(readerFunc(func(p []byte) (int, error) {
		n, err := source.Read(p[:min(len(p), piece)])
		if searched += lines.r.Buffered() + n; searched > 2*size {
			return 0, errors.New("the line is searched repeatedly")
		}
		return n, err
	}), MaxRow)

	line, err := lines.NextJSON()
	require.NoError(t, err)
	assert.Equal(t, size, len(line))
}

func TestCellWithTooManyItemsIsRefused(t *testing.T) {
	list := "[" + strings.Repeat("0,", MaxItems) + "0]"
	for name, c := range map[string]struct {
		data string
		want error
	}{
		"list.jsonl":   {`{"text":` + list + `}`, ErrTooManyItems},
		"nested.json":  {`[{"text":{"a":` + list + `}}]`, ErrTooManyItems},
		"list.csv":     {"text\n\"" + list + "\"\n", ErrTooManyItems},
		"prose.jsonl":  {`{"text":"see ` + list + `"}`, nil},
		"unused.jsonl": {`{"text":"a","pixels":` + list + `}`, nil},
	} {
		r, err := Open(nil, strings.NewReader(c.data), name, Options{Fields: []string{"text"}, MaxRow: MaxRow})
		require.NoError(t, err, name)
		row, err := r.Next()
		require.NoError(t, err, name)
		assert.ErrorIs(t, row.Err(), c.want, name)
	}
	assert.ErrorIs(t, Parse([]byte(`{"text":`+list+`}`)).Err(), ErrTooManyItems)
}
