package rows

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/dptune/dpt/internal/setting"
)

// scanner splits text into records. It follows RFC 4180 and, like pandas, also accepts another quote
// character, quotes within an unquoted field and CR line endings, which encoding/csv does not.
type scanner struct {
	r       io.Reader // r is nil if rest is all of the text.
	buffer  []byte
	rest    []byte // rest holds the bytes that have been read from r, but not scanned.
	comma   []byte
	quote   byte
	literal bool // literal disables quoting.
	strict  bool // strict rejects a quote within an unquoted field.
	padded  bool // padded skips the spaces before a field.
	maxRow  int
	special [256]bool // special marks the bytes that may end a run of plain text.

	lines, start int    // lines counts the line endings read; start is the last record's line.
	firstEnding  string // firstEnding is that of the first record. It decides whether a lone CR is text.

	record
}

// record holds the fields of a line. They share one buffer, so that unused ones cost little.
type record struct {
	text []byte
	ends []int32 // ends holds the offset in text at which each field ends.

	misread []int // misread holds the indices of the fields that are listed in Layout.LongEndings.
}

func (r *record) len() int { return len(r.ends) }

// from returns the text of field i and of all later ones.
func (r *record) from(i int) []byte {
	if i == 0 {
		return r.text
	}
	return r.text[r.ends[i-1]:]
}

// field returns field i, which is empty if the record is shorter.
func (r *record) field(i int) []byte {
	switch {
	case i >= r.len():
		return nil
	case i == 0:
		return r.text[:r.ends[0]]
	}
	return r.text[r.ends[i-1]:r.ends[i]]
}

func (r *record) strings() []string {
	fields := make([]string, r.len())
	for i := range fields {
		fields[i] = string(r.field(i))
	}
	return fields
}

func isSpace(text []byte) bool { return len(bytes.TrimSpace(text)) == 0 }

// newScanner returns a scanner without any input.
func (opt Options) newScanner(comma string) scanner {
	s := scanner{comma: []byte(comma), quote: cmp.Or(opt.Quote, `"`)[0], maxRow: opt.MaxRow}
	for _, c := range []byte{'\r', '\n', s.quote, comma[len(comma)-1]} {
		s.special[c] = true
	}
	return s
}

// fill reads until rest has at least size bytes, or returns an error.
func (s *scanner) fill(size int) error {
	if len(s.rest) >= size {
		return nil
	}
	if s.r == nil {
		return io.EOF
	}
	if s.buffer == nil {
		s.buffer = make([]byte, 64<<10)
	}
	kept := copy(s.buffer, s.rest)
	n, err := io.ReadAtLeast(s.r, s.buffer[kept:], size-kept)
	s.rest = s.buffer[:kept+n]
	return err
}

// next returns the next byte, with line endings converted to LF.
func (s *scanner) next(quoted bool) (byte, error) {
	if err := s.fill(1); err != nil {
		return 0, err
	}
	c := s.rest[0]
	s.rest = s.rest[1:]
	if c != '\r' && c != '\n' {
		return c, nil
	}

	ending := "\n"
	if c == '\r' {
		var err error
		if ending, err = s.endingFromCR(); err != nil {
			return 0, err
		}
	}

	// Python's csv, which writes the long ending, quotes every cell that has a CR.
	mayBeText := s.firstEnding == "\n" || s.firstEnding == "\r\n" || (quoted && s.firstEnding != "\r")
	if ending == "\r" && len(s.rest) > 0 && mayBeText {
		if s.firstEnding == longEnding {
			s.misread = append(s.misread, s.len())
		}
		return c, nil
	}

	if s.firstEnding == "" && !quoted {
		s.firstEnding = ending
	}
	if ending == longEnding && (quoted || s.firstEnding != longEnding) {
		s.misread = append(s.misread, s.len())
	}

	s.lines++
	return '\n', nil
}

// endingFromCR consumes the rest of the line ending whose first CR has been read, and returns the ending.
func (s *scanner) endingFromCR() (string, error) {
	err := s.fill(1)
	if err == nil && s.rest[0] == '\r' {
		err = s.fill(2)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}

	for _, ending := range []string{"\r\n", longEnding} {
		if rest, ok := bytes.CutPrefix(s.rest, []byte(ending[1:])); ok {
			s.rest = rest
			return ending, nil
		}
	}
	return "\r", nil
}

// copyPlain adds the bytes before the next special one to the record, and returns their number.
func (s *scanner) copyPlain() (n int) {
	for n < len(s.rest) && !s.special[s.rest[n]] {
		n++
	}
	s.text = append(s.text, s.rest[:n]...)
	s.rest = s.rest[n:]
	return n
}

var errTooManyColumns = fmt.Errorf("the row has more than %d columns", maxColumns)

// badQuoting is a violation of RFC 4180.
type badQuoting struct{ error }

func (e badQuoting) Unwrap() error { return e.error }

func quotingError(problem string) error {
	return badQuoting{setting.Errorf("invalid quoting: %s; set %s to the file's quote character, or %s to none if "+
		"quotes are literal", problem, quoteOption, quotingOption)}
}

// scan reads the next record that is not an empty line, or returns io.EOF.
func (s *scanner) scan() error {
	s.text, s.ends, s.misread = s.text[:0], s.ends[:0], s.misread[:0]

	quoted := false
	start := 0   // start is the offset of the current field in text.
	closed := -1 // closed is the length of text at the field's closing quote.
	for size := 0; size <= s.maxRow; size++ {
		if size == 0 {
			s.start = s.lines + 1
		}

		isPadding := s.padded && !quoted && closed < 0 && len(s.text) == start
		if !isPadding {
			if size += s.copyPlain(); size > s.maxRow {
				break
			}
		}
		c, err := s.next(quoted)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}

		last := err != nil || c == '\n'
		isQuote := c == s.quote && !s.literal
		switch {
		case quoted && err != nil:
			return quotingError("a quoted field is not closed")
		case quoted && isQuote:
			quoted = false
			closed = len(s.text)
		case quoted:
			s.text = append(s.text, c)
		case last && size == 0 && err != nil:
			return io.EOF
		case last && size == 0:
			size-- // Skip the empty line.
		case isPadding && c == ' ':
		case isQuote && closed == len(s.text): // The quote is doubled.
			quoted = true
			s.text = append(s.text, c)
		case isQuote && len(s.text) == start:
			quoted = true
		case isQuote && s.strict:
			return quotingError("an unquoted field contains a quote")
		default:
			if !last {
				s.text = append(s.text, c)
				if !bytes.HasSuffix(s.text[max(closed, start):], s.comma) {
					continue
				}
				s.text = s.text[:len(s.text)-len(s.comma)]
			}

			if closed >= 0 && closed != len(s.text) {
				if s.strict || !isSpace(s.text[closed:]) {
					return quotingError("text follows a closing quote")
				}
				s.text = s.text[:closed]
			}
			if s.len() == maxColumns {
				return errTooManyColumns
			}

			start, closed = len(s.text), -1
			s.ends = append(s.ends, int32(start))
			if last {
				return nil
			}
		}
	}

	return fmt.Errorf("%w; check for an unclosed quote", &LimitError{"row", s.maxRow})
}

// hasLiteralQuotes reports whether the input of s violates RFC 4180. If it does not, but has quotes,
// isRagged reports whether its rows differ in length. It fails if a quoted field spans lines that could
// also be separate rows.
func hasLiteralQuotes(s scanner) (literal, isRagged bool, ambiguous error) {
	if bytes.IndexByte(s.rest, s.quote) < 0 {
		return false, false, nil
	}

	s.strict = true
	columns := 0
	for {
		err := s.scan()
		if errors.Is(err, io.EOF) {
			return false, isRagged, ambiguous
		}

		// A row may omit cells. That is only evidence if a pair of quotes has swallowed their ends.
		columns = cmp.Or(columns, s.len())
		if err != nil || (s.len() != columns && (bytes.Contains(s.text, s.comma) || bytes.ContainsRune(s.text, '\n'))) {
			return true, false, nil
		}
		isRagged = isRagged || s.len() != columns

		for i := range s.len() {
			field := s.field(i)
			if ambiguous == nil && bytes.ContainsRune(field, '\n') && bytes.Count(field, s.comma) >= columns-1 {
				ambiguous = setting.Errorf("line %d: a quoted field spans several rows; set %s to none if quotes "+
					"are literal, or to csv", s.start, quotingOption)
			}
		}
	}
}
