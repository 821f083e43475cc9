package rows

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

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

// Options configures a Reader.
type Options struct {
	Dialect
	Keys   []string // Keys names the members of a JSON document that may hold the table.
	Fields []string // Fields holds the names that the task reads.
	MaxRow int      // MaxRow is the size limit of a row in bytes.
}

// openDelimited reads a CSV or TSV file whose default delimiter is sep.
func openDelimited(r io.Reader, sep string, opt Options) (Reader, error) {
	sep = cmp.Or(opt.Delimiter, sep)
	comma, size := utf8.DecodeRuneInString(sep)
	if size != len(sep) {
		return nil, fmt.Errorf("delimiter is %s, want one character", Clip(sep))
	}
	r, err := normalizeQuotes(r, comma, opt.Quoting)
	if err != nil {
		return nil, err
	}
	return openCSV(r, comma, opt.MaxRow, opt.Columns...)
}

// decodeText converts r to UTF-8. A byte order mark overrides the encoding and is removed.
func decodeText(r io.Reader, encoding string) (io.Reader, error) {
	var decoder transform.Transformer = transform.Nop // A UTF-8 decoder would hide invalid bytes.
	if encoding != "" {
		enc, err := htmlindex.Get(encoding)
		if err != nil {
			return nil, fmt.Errorf("unknown encoding %s, want a name such as latin1 or utf-16le", Clip(encoding))
		}
		if _, singleByte := enc.(*charmap.Charmap); singleByte {
			// Any byte sequence is valid in such an encoding, so the decoder cannot detect a mismatch.
			buffered := bufio.NewReaderSize(r, 1<<20)
			if r = buffered; startsAsUTF8(buffered) {
				return nil, fmt.Errorf("the text is UTF-8, but the encoding is %s; convert the file or add a "+
					"byte order mark", Clip(encoding))
			}
		}
		if enc != unicode.UTF8 {
			decoder = enc.NewDecoder()
		}
	}
	return transform.NewReader(r, unicode.BOMOverride(decoder)), nil
}

// startsAsUTF8 reports whether the first read of r returns non-ASCII UTF-8 without a byte order
// mark. It does not wait for more input, because r may be interactive.
func startsAsUTF8(r *bufio.Reader) bool {
	_, _ = r.Peek(1) // A later read reports the error again.
	head, _ := r.Peek(r.Buffered())
	head = head[:bytes.LastIndexByte(head, '\n')+1]
	return utf8.Valid(head) && utf8.RuneCount(head) < len(head) && !bytes.HasPrefix(head, []byte("\ufeff"))
}

// normalizeQuotes converts a table with the given [Dialect.Quoting] to RFC 4180.
func normalizeQuotes(r io.Reader, comma rune, quoting string) (io.Reader, error) {
	if quoting == "csv" || quoting == "" && comma != '\t' {
		return r, nil
	}
	literal := quoting == "none"
	if !literal && quoting != "" {
		return nil, fmt.Errorf("quoting is %s, want csv or none", Clip(quoting))
	}
	data, err := io.ReadAll(sysmem.LimitReader(r))
	if err == nil && !literal {
		literal, err = hasLiteralQuotes(data)
	}
	if err != nil {
		return nil, err
	}
	if literal {
		data = quoteFields(data, string(comma))
	}
	return bytes.NewReader(data), nil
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

// NewTableReader returns a reader for a CSV or TSV stream with a header. It handles byte order
// marks and TSV quoting like [Open]. Fields are separated by the dialect's delimiter if the header
// contains it, and by comma otherwise. TSV input may be read into memory to detect its quoting.
func (d Dialect) NewTableReader(r io.Reader, comma rune) (*csv.Reader, error) {
	r, err := decodeText(r, "")
	if err != nil {
		return nil, err
	}
	lines := bufio.NewReader(r)
	header, err := lines.ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if d.Delimiter != "" && strings.Contains(header, d.Delimiter) {
		comma, _ = utf8.DecodeRuneInString(d.Delimiter)
	} else if comma != '\t' {
		d.Quoting = ""
	}
	if r, err = normalizeQuotes(io.MultiReader(strings.NewReader(header), lines), comma, d.Quoting); err != nil {
		return nil, err
	}
	table := csv.NewReader(r)
	table.Comma = comma
	return table, nil
}
