package rows

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"strconv"
	"unicode/utf8"

	"github.com/dptune/dpt/internal/setting"
)

// MaxRow is the size limit of a row in bytes. The longest SuperGLUE lines have tens of kilobytes.
const MaxRow = 64 << 20

// jsonRows reads JSON Lines in bounded memory. Lines end in LF, CRLF or CR.
type jsonRows struct {
	lines *bufio.Scanner
	opt   Options
	line  int // line is the one-based number of the last line read.
}

func openJSONL(_ fs.File, r io.Reader, opt Options) (Reader, error) {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, opt.MaxRow+len("\r\n"))
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		end := bytes.IndexByte(data, '\r')
		loneCR := end >= 0 && end+1 < len(data) && data[end+1] != '\n'
		if !loneCR || bytes.IndexByte(data[:end], '\n') >= 0 {
			return bufio.ScanLines(data, atEOF)
		}
		return end + 1, data[:end], nil
	})
	return &jsonRows{lines: lines, opt: opt}, nil
}

func (j *jsonRows) Next() (Object, error) {
	for {
		j.line++
		scanned := j.lines.Scan()
		if !scanned || j.lines.Err() != nil || len(j.lines.Bytes()) > j.opt.MaxRow {
			break
		}

		line := bytes.TrimSpace(j.lines.Bytes())
		if len(line) == 0 {
			continue
		}
		if line[0] == '[' && j.opt.Columns == nil {
			return Object{}, setting.Errorf("line starts with %s, want a JSON object; set %s to read lists",
				Clip(string(line)), ColumnsOption)
		}
		return j.opt.parseRow(line)
	}

	switch err := j.lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong) || len(j.lines.Bytes()) > j.opt.MaxRow:
		return Object{}, fmt.Errorf("line is longer than %d bytes, want one JSON object per line", j.opt.MaxRow)
	case err != nil:
		return Object{}, fmt.Errorf("reading failed: %w", err)
	}

	return Object{}, io.EOF
}

func (j *jsonRows) At() string { return fmt.Sprintf(":%d", j.line) }

// nonFinite matches a JSON string, or a constant that Python writes although JSON lacks it.
var nonFinite = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|NaN|-?Infinity`)

// WithoutNaN replaces NaN and the infinities in JSON text with null.
func WithoutNaN(data []byte) []byte {
	if !bytes.Contains(data, []byte("NaN")) && !bytes.Contains(data, []byte("Infinity")) {
		return data
	}
	return nonFinite.ReplaceAllFunc(data, func(match []byte) []byte {
		if match[0] == '"' {
			return match
		}
		return null
	})
}

// parseRow parses a row that is an object or a list. A list's columns default to its indices.
func (opt Options) parseRow(raw []byte) (Object, error) {
	if raw[0] == '{' && opt.isExplicit(ColumnsOption) {
		return Object{}, dialectErrorf("%s has no effect on JSON objects, which name their fields; omit it",
			ColumnsOption)
	}

	raw = WithoutNaN(raw)
	var values []json.RawMessage
	o := NewObject(map[string]json.RawMessage{}, false)
	isList := raw[0] == '[' && json.Unmarshal(raw, &values) == nil
	if !isList {
		o = parse(raw)
	} else if opt.Columns != nil && len(values) != len(opt.Columns) {
		return Object{}, fmt.Errorf("got %d values, want %d, one per column", len(values), len(opt.Columns))
	}

	for i, v := range values {
		name := strconv.Itoa(i)
		if opt.Columns != nil {
			name = opt.Columns[i]
		}
		o.Fields[name] = v
	}

	for name, v := range o.Fields {
		if opt.uses(name) && !utf8.Valid(v) {
			o.Fail("line is not valid UTF-8, want a JSON object in UTF-8; set %s to read another", encodingOption)
		}
	}
	return o, nil
}
