package rows

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/dptune/dpt/internal/setting"
)

// Dialect describes how text files are parsed. The zero value reads UTF-8 with a header line.
type Dialect struct {
	// Columns names the columns of a file without a header, or of JSON rows that are lists.
	Columns []string `toml:"columns" json:"columns,omitempty"`
	// Delimiter is the character between fields. By default, the first line determines it.
	Delimiter string `toml:"delimiter" json:"delimiter,omitempty"`
	// Quoting is "csv" for RFC 4180, or "none" if quotes are literal. It is detected for TSV and
	// .txt files.
	Quoting string `toml:"quoting" json:"quoting,omitempty"`
	// Quote is the character that encloses a field. It defaults to a double quote.
	Quote string `toml:"quote" json:"quote,omitempty"`
	// Encoding is the WHATWG name of the encoding of text files, such as "latin1".
	Encoding string `toml:"encoding" json:"encoding,omitempty"`
}

// These are the names of the fields of Dialect in errors.
const (
	ColumnsOption   setting.Name = "columns"
	DelimiterOption setting.Name = "delimiter"
	quotingOption   setting.Name = "quoting"
	quoteOption     setting.Name = "quote"
	encodingOption  setting.Name = "encoding"
)

// Validate checks the delimiter and the quoting.
func (d Dialect) Validate() error {
	switch {
	case utf8.RuneCountInString(d.Delimiter) > 1 || strings.ContainsAny(d.Delimiter, "\r\n"+cmp.Or(d.Quote, `"`)):
		return setting.Errorf("%s is %s, want one character other than the quote", DelimiterOption, Clip(d.Delimiter))
	case d.Quoting != "" && d.Quoting != "csv" && d.Quoting != "none":
		return setting.Errorf("%s is %s, want csv or none", quotingOption, Clip(d.Quoting))
	case len(d.Quote) > 1 || strings.ContainsAny(d.Quote, "\r\n\t,\x00"):
		return setting.Errorf("%s is %s, want one ASCII character, such as an apostrophe", quoteOption, Clip(d.Quote))
	case d.Quote != "" && d.Quoting == "none":
		return setting.Errorf("%s has no effect if %s is none; set only one of them", quoteOption, quotingOption)
	}
	return nil
}

// Options configures a Reader.
type Options struct {
	Dialect
	// Fields holds the columns or dotted paths that every row needs, and Optional those that it may
	// have. Other columns may be read as null and cannot cause an error, unless AllColumns is set.
	Fields, Optional []string
	AllColumns       bool

	// Keys names the members of a JSON document that may hold the table, and Splits those that hold
	// any table. If the document has only other splits, AllTables reads them all instead of failing.
	Keys, Splits []string
	AllTables    bool

	// EmptyRows reads an empty line between the rows of a table with one column as an empty cell.
	EmptyRows bool

	MaxRow int // MaxRow is the size limit of a row in bytes.
}

// null is the value of a column that is not read.
var null = json.RawMessage("null")

// isField reports whether a column holds one of opt.Fields.
func (opt Options) isField(column string) bool {
	return slices.ContainsFunc(opt.Fields, func(f string) bool { return strings.HasPrefix(f+".", column+".") })
}

// uses reports whether a column is read.
func (opt Options) uses(column string) bool {
	return opt.AllColumns || opt.isField(column) || slices.Contains(opt.Optional, column)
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
			r = buffered
			if startsAsUTF8(buffered) {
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
	hasMultibyte := utf8.RuneCount(head) < len(head)
	hasBOM := bytes.HasPrefix(head, []byte("\ufeff"))
	return utf8.Valid(head) && hasMultibyte && !hasBOM
}

// DecodeInput converts a stream of inputs to UTF-8. Unlike a training file, it may be in UTF-8
// although the dialect has another encoding; its first line that is not ASCII decides.
func (d Dialect) DecodeInput(r io.Reader) (io.Reader, error) {
	r, err := decodeText(r, "")
	if err != nil || d.Encoding == "" {
		return r, err
	}

	enc, err := htmlindex.Get(d.Encoding)
	if err != nil {
		return nil, fmt.Errorf("unknown encoding %s", Clip(d.Encoding))
	}
	if enc == unicode.UTF8 {
		return r, nil
	}

	return &inputDecoder{lines: bufio.NewReaderSize(r, 64<<10), decoder: enc.NewDecoder()}, nil
}

// inputDecoder passes ASCII lines through until a line reveals the encoding.
type inputDecoder struct {
	lines   *bufio.Reader
	decoder transform.Transformer
	ascii   []byte    // ascii holds the unread part of an ASCII line.
	rest    io.Reader // rest is set once the encoding is known.
}

func (d *inputDecoder) Read(p []byte) (int, error) {
	if len(d.ascii) == 0 && d.rest == nil {
		line, err := d.lines.ReadBytes('\n')
		if len(line) == 0 {
			return 0, err
		}

		// UTF-16 contains NUL bytes, and ISO 2022 contains ESC.
		notUTF8 := !utf8.Valid(line) || bytes.ContainsAny(line, "\x00\x1b")
		d.ascii = line
		if notUTF8 || utf8.RuneCount(line) < len(line) {
			d.ascii = nil
			d.rest = io.MultiReader(bytes.NewReader(line), d.lines)
			if notUTF8 {
				d.rest = transform.NewReader(d.rest, d.decoder)
			}
		}
	}

	if d.rest != nil {
		return d.rest.Read(p)
	}

	n := copy(p, d.ascii)
	d.ascii = d.ascii[n:]
	return n, nil
}
