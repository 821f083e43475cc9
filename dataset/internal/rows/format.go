// Package rows reads the rows of CSV, TSV, JSON and Parquet files as JSON objects, so that the same
// data yields the same values in every format.
package rows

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

// Reader iterates over the rows of a file.
type Reader interface {
	// Next returns the next row, or io.EOF. A malformed row carries its own error.
	Next() (Object, error)
	// At returns the position of the last row as a file name suffix, such as ":3".
	At() string
}

// formats maps file extensions to readers.
var formats = map[string]func(f fs.File, r io.Reader, opt Options) (Reader, error){
	".jsonl":   openJSONL,
	".ndjson":  openJSONL,
	".json":    openJSON,
	".csv":     func(_ fs.File, r io.Reader, o Options) (Reader, error) { return openDelimited(r, ",", o) },
	".tsv":     func(_ fs.File, r io.Reader, o Options) (Reader, error) { return openDelimited(r, "\t", o) },
	".parquet": func(f fs.File, r io.Reader, o Options) (Reader, error) { return openParquet(f, r, o.MaxRow) },
}

// decompressors maps file extensions to decompressors.
var decompressors = map[string]func(r io.Reader) (io.Reader, error){
	".gz": func(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) },
	".zst": func(r io.Reader) (io.Reader, error) {
		// 128 MiB is the default window limit of the zstd command.
		d, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(128<<20))
		if err != nil {
			return nil, err
		}
		return d.IOReadCloser(), nil
	},
}

// WantFormats describes the names of data files, for errors.
const WantFormats = ".jsonl, .csv, .tsv or .parquet, optionally followed by .gz or .zst"

// FormatOf splits a file name into its stem and its format and compression extensions. ok reports
// whether the format is supported.
func FormatOf(name string) (stem, format, compression string, ok bool) {
	if ext := strings.ToLower(path.Ext(name)); decompressors[ext] != nil {
		compression, name = ext, strings.TrimSuffix(name, path.Ext(name))
	}
	format = strings.ToLower(path.Ext(name))
	return strings.TrimSuffix(name, path.Ext(name)), format, compression, formats[format] != nil
}

// Open returns a reader for the data in r, whose format follows from name. f is the file that r
// reads, or nil.
func Open(f fs.File, r io.Reader, name string, opt Options) (Reader, error) {
	_, format, compression, ok := FormatOf(name)
	if !ok {
		return nil, errors.New("unknown format, want " + WantFormats)
	}
	if compression != "" {
		plain, err := decompressors[compression](r)
		if err != nil {
			return nil, fmt.Errorf("decompress: %w", err)
		}
		f, r = nil, sysmem.LimitReader(plain)
	}
	if format != ".parquet" {
		var err error
		if r, err = decodeText(r, opt.Encoding); err != nil {
			return nil, err
		}
	}
	return formats[format](f, r, opt)
}

// jsonRows reads JSON Lines.
type jsonRows struct {
	lines   *lineReader
	columns []string
}

func openJSONL(_ fs.File, r io.Reader, opt Options) (Reader, error) {
	return jsonRows{newLineReader(r, opt.MaxRow), opt.Columns}, nil
}

func (j jsonRows) Next() (Object, error) {
	line, err := j.lines.next()
	if err != nil {
		return Object{}, err
	}
	if line[0] == '[' && j.columns == nil {
		return Object{}, fmt.Errorf("line starts with %s, want a JSON object; set columns to read lists",
			Clip(string(line)))
	}
	return parseValues(line, j.columns)
}

func (j jsonRows) At() string { return fmt.Sprintf(":%d", j.lines.line) }

// csvRows reads RFC 4180 files with a header line. Quoted fields may contain delimiters and
// newlines.
type csvRows struct {
	r     *csv.Reader
	names []string
	line  int
	input *recordLimit
}

// openCSV reads the column names from the first line unless they are given.
func openCSV(r io.Reader, comma rune, maxRow int, names ...string) (_ Reader, err error) {
	input := &recordLimit{r: r, maxRow: maxRow}
	input.reset()
	c := &csvRows{r: csv.NewReader(input), line: 1, input: input}
	c.r.Comma = comma
	if c.r.FieldsPerRecord = len(names); len(names) == 0 {
		names, err = c.r.Read()
	}
	if errors.Is(err, io.EOF) {
		return c, nil
	}
	if err != nil {
		return nil, csvError(err)
	}
	for i, name := range names {
		if name != "" && slices.Contains(names[:i], name) { // Spreadsheets export unnamed columns.
			return nil, fmt.Errorf("duplicate column name %s", Clip(name))
		}
	}
	c.names = slices.Clone(names)
	c.r.ReuseRecord = true
	return c, nil
}

func (c *csvRows) Next() (Object, error) {
	if c.names == nil {
		return Object{}, io.EOF
	}
	c.input.reset()
	record, err := c.r.Read()
	if errors.Is(err, io.EOF) {
		return Object{}, io.EOF
	}
	if err != nil {
		if at, ok := errors.AsType[*csv.ParseError](err); ok {
			c.line = at.StartLine
		}
		return Object{}, csvError(err)
	}
	c.line, _ = c.r.FieldPos(0)
	o := Object{Fields: make(map[string]json.RawMessage, len(record)), Loose: true, err: new(error)}
	for i, text := range record {
		if !utf8.ValidString(text) {
			o.Fail("field %q is not valid UTF-8, want a file in UTF-8; set encoding to read another", c.names[i])
			return o, nil
		}
		raw, err := json.Marshal(text)
		if err != nil {
			return o, err
		}
		o.Fields[c.names[i]] = raw
	}
	return o, nil
}

func (c *csvRows) At() string { return fmt.Sprintf(":%d", c.line) }

// csvError rewords a CSV parse error and removes its line number.
func csvError(err error) error {
	if at, ok := errors.AsType[*csv.ParseError](err); ok {
		if errors.Is(at.Err, csv.ErrFieldCount) {
			return errors.New("the line and the header have different numbers of fields; check delimiter and quoting")
		}
		return fmt.Errorf("invalid quoting: %w; set quoting to none if quotes are literal", at.Err)
	}
	return err
}

// recordLimit limits the bytes read for one record. Without it, encoding/csv would buffer the rest
// of the file after an unclosed quote.
type recordLimit struct {
	r      io.Reader
	maxRow int
	left   int
}

// readAhead is an upper bound on the input that csv.Reader buffers.
const readAhead = 64 << 10

func (l *recordLimit) reset() { l.left = l.maxRow + readAhead }

// Read implements io.Reader.
func (l *recordLimit) Read(p []byte) (int, error) {
	if l.left <= 0 {
		return 0, fmt.Errorf("a row is longer than %d bytes; check for an unclosed quote", l.maxRow)
	}
	n, err := l.r.Read(p[:min(len(p), l.left)])
	l.left -= n
	return n, err
}

// RandomAccess returns f if it supports random access, and otherwise reads r into memory.
func RandomAccess(f fs.File, r io.Reader) (io.ReaderAt, int64, error) {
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
