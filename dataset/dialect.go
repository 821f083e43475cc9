package dataset

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/dptune/dpt/internal/sysmem"
)

// Dialect describes how text files are parsed. The zero value reads UTF-8 with a header line.
type Dialect struct {
	// Columns names the columns of a file without a header, or of JSON rows that are lists.
	Columns []string `toml:"columns" json:"columns,omitempty"`
	// Delimiter is the character between fields. It defaults to a comma for CSV and a tab for TSV.
	Delimiter string `toml:"delimiter" json:"delimiter,omitempty"`
	// Quoting is "csv" for RFC 4180, or "none" if quotes are literal. For TSV it is detected.
	Quoting string `toml:"quoting" json:"quoting,omitempty"`
	// Encoding is the WHATWG name of the encoding of text files, such as "latin1".
	Encoding string `toml:"encoding" json:"encoding,omitempty"`
}

// readOptions configures a rowReader.
type readOptions struct {
	Dialect
	split  string
	fields []string // fields holds the names that the task reads.
	maxRow int      // maxRow is the size limit of a row in bytes.
}

// openDelimited reads a CSV or TSV file whose default delimiter is sep.
func openDelimited(r io.Reader, sep string, opt readOptions) (rowReader, error) {
	sep = cmp.Or(opt.Delimiter, sep)
	comma, size := utf8.DecodeRuneInString(sep)
	if size != len(sep) {
		return nil, fmt.Errorf("delimiter is %s, want one character", clip(sep))
	}
	if opt.Quoting != "" && opt.Quoting != "csv" && opt.Quoting != "none" {
		return nil, fmt.Errorf("quoting is %s, want csv or none", clip(opt.Quoting))
	}
	if opt.Quoting == "none" || opt.Quoting == "" && comma == '\t' {
		data, err := io.ReadAll(sysmem.LimitReader(r))
		if err != nil {
			return nil, err
		}
		data = bytes.TrimPrefix(data, []byte("\ufeff"))
		literal := opt.Quoting == "none"
		if !literal {
			if literal, err = hasLiteralQuotes(data); err != nil {
				return nil, err
			}
		}
		if literal {
			data = quoteFields(data, sep)
		}
		r = bytes.NewReader(data)
	}
	return openCSV(r, comma, opt.maxRow, opt.Columns...)
}

// hasLiteralQuotes reports whether TSV data violates RFC 4180. It fails if a quoted field spans
// lines that could also be separate rows.
func hasLiteralQuotes(data []byte) (literal bool, ambiguous error) {
	r := csv.NewReader(bytes.NewReader(data))
	r.Comma = '\t'
	for {
		record, err := r.Read()
		if errors.Is(err, io.EOF) {
			return false, ambiguous
		}
		if err != nil {
			return true, nil
		}
		for i, field := range record {
			if ambiguous == nil && strings.Contains(field, "\n") && strings.Count(field, "\t") >= len(record)-1 {
				line, _ := r.FieldPos(i)
				ambiguous = fmt.Errorf("line %d: a quoted field spans several rows; set quoting to none if quotes "+
					"are literal, or to csv", line)
			}
		}
	}
}

// quoteFields converts lines with literal quotes to RFC 4180, preserving line numbers.
func quoteFields(data []byte, sep string) (quoted []byte) {
	escape := strings.NewReplacer(`"`, `""`, sep, `"`+sep+`"`)
	for line := range bytes.Lines(data) {
		if line = bytes.TrimRight(line, "\r\n"); len(line) > 0 {
			quoted = append(quoted, `"`+escape.Replace(string(line))+`"`...)
		}
		quoted = append(quoted, '\n')
	}
	return quoted
}
