package dataset

import (
	"bytes"
	"compress/gzip"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/klauspost/compress/zstd"

	"github.com/dptune/dpt/internal/sysmem"
)

// rowReader gives the rows of a file, in their order.
type rowReader interface {
	// next returns the next row, or io.EOF. A fault of the row itself is left in the row.
	next() (object, error)
	// at is where the row stands that next returned last, such as "line 3" as ":3".
	at() string
}

// formats are the file formats by the end of a file's name.
var formats = map[string]func(f fs.File, r io.Reader, longest int) (rowReader, error){
	".jsonl":   openJSONL,
	".ndjson":  openJSONL,
	".json":    openJSONL,
	".csv":     func(_ fs.File, r io.Reader, longest int) (rowReader, error) { return openCSV(r, ',', longest) },
	".tsv":     func(_ fs.File, r io.Reader, longest int) (rowReader, error) { return openCSV(r, '\t', longest) },
	".parquet": openParquet,
}

// packings are the compressions of whole files by the last end of a file's name.
var packings = map[string]func(r io.Reader) (io.Reader, error){
	".gz": func(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) },
	".zst": func(r io.Reader) (io.Reader, error) {
		// 128 MiB is the largest window that the zstd program unpacks without being asked to.
		d, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(128<<20))
		if err != nil {
			return nil, err
		}
		return d.IOReadCloser(), nil
	},
}

// wantFormats describes the names of data files, for errors.
const wantFormats = ".jsonl, .csv, .tsv or .parquet, also with .gz or .zst behind it"

// formatOf cuts a file's name into its stem, its format and its compression, if they are known.
func formatOf(name string) (stem, format, packing string, ok bool) {
	lower := strings.ToLower(name)
	if ext := path.Ext(lower); packings[ext] != nil {
		packing, lower = ext, strings.TrimSuffix(lower, ext)
	}
	format = path.Ext(lower)
	return name[:len(lower)-len(format)], format, packing, formats[format] != nil
}

// openRows opens a data file for reading its rows. longest bounds a row in bytes.
func openRows(f fs.File, name string, longest int) (rowReader, error) {
	_, format, packing, ok := formatOf(name)
	if !ok {
		return nil, errors.New("unknown format, want " + wantFormats)
	}
	if packing == "" {
		return formats[format](f, f, longest)
	}
	r, err := packings[packing](f)
	if err != nil {
		return nil, fmt.Errorf("unpacking failed: %w", err)
	}
	return formats[format](nil, sysmem.LimitReader(r), longest)
}

// jsonRows reads one JSON object a line.
type jsonRows struct{ lines *lineReader }

func openJSONL(_ fs.File, r io.Reader, longest int) (rowReader, error) {
	return jsonRows{newLineReader(r, longest)}, nil
}

func (j jsonRows) next() (object, error) {
	line, err := j.lines.next()
	if err != nil {
		return object{}, err
	}
	return parseLine(line), nil
}

func (j jsonRows) at() string { return fmt.Sprintf(":%d", j.lines.line) }

// csvRows reads a table with the names of its fields in the first line, as RFC 4180 and pandas
// write it: fields in quotes may hold separators and line ends.
type csvRows struct {
	r     *csv.Reader
	names []string
	line  int
	input *recordLimit
}

func openCSV(r io.Reader, comma rune, longest int) (rowReader, error) {
	input := &recordLimit{r: r, longest: longest}
	input.reset()
	c := &csvRows{r: csv.NewReader(input), line: 1, input: input}
	c.r.Comma = comma
	names, err := c.r.Read()
	if errors.Is(err, io.EOF) {
		return c, nil
	}
	if err != nil {
		return nil, csvError(err)
	}
	names[0] = strings.TrimPrefix(names[0], "\ufeff")
	for i, name := range names {
		if slices.Contains(names[:i], name) {
			return nil, fmt.Errorf("two columns have the name %s, want a name for each", clip(name))
		}
	}
	c.names = slices.Clone(names)
	c.r.ReuseRecord = true
	return c, nil
}

func (c *csvRows) next() (object, error) {
	if c.names == nil {
		return object{}, io.EOF
	}
	c.input.reset()
	record, err := c.r.Read()
	if errors.Is(err, io.EOF) {
		return object{}, io.EOF
	}
	if err != nil {
		if at, ok := errors.AsType[*csv.ParseError](err); ok {
			c.line = at.StartLine
		}
		return object{}, csvError(err)
	}
	c.line, _ = c.r.FieldPos(0)
	o := object{fields: make(map[string]json.RawMessage, len(record)), loose: true, err: new(error)}
	for i, text := range record {
		if !utf8.ValidString(text) {
			o.fail("field %q is not valid UTF-8, want a file in UTF-8", c.names[i])
			return o, nil
		}
		raw, err := json.Marshal(text)
		if err != nil {
			return o, err
		}
		o.fields[c.names[i]] = raw
	}
	return o, nil
}

func (c *csvRows) at() string { return fmt.Sprintf(":%d", c.line) }

// csvError says what is wrong with a line of a table, without its number.
func csvError(err error) error {
	if at, ok := errors.AsType[*csv.ParseError](err); ok {
		if errors.Is(at.Err, csv.ErrFieldCount) {
			return errors.New("the line has another number of fields than the first, want one for each name there")
		}
		return fmt.Errorf("the line's quotes cannot be read: %w", at.Err)
	}
	return err
}

// recordLimit bounds what a reader takes for one record: encoding/csv would read a whole file for a
// quotation mark that is never closed.
type recordLimit struct {
	r       io.Reader
	longest int
	left    int
}

// readAhead is more than csv.Reader reads beyond the record that it returns.
const readAhead = 64 << 10

func (l *recordLimit) reset() { l.left = l.longest + readAhead }

// Read implements io.Reader.
func (l *recordLimit) Read(p []byte) (int, error) {
	if l.left <= 0 {
		return 0, fmt.Errorf("a row is longer than %d bytes: is a quotation mark not closed?", l.longest)
	}
	n, err := l.r.Read(p[:min(len(p), l.left)])
	l.left -= n
	return n, err
}

// inMemory is a file's content for a format that is not read from start to end.
func inMemory(f fs.File, r io.Reader) (io.ReaderAt, int64, error) {
	if at, ok := f.(io.ReaderAt); ok {
		info, err := f.Stat()
		if err != nil {
			return nil, 0, err
		}
		return at, info.Size(), nil
	}
	data, err := io.ReadAll(sysmem.LimitReader(r))
	if err != nil {
		return nil, 0, err
	}
	return bytes.NewReader(data), int64(len(data)), nil
}
