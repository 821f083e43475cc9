package rows

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// HeaderLines is the number of lines in which the header is searched.
const HeaderLines = 10

// header is a line that may be the header of a table.
type header struct {
	comma  string
	cells  []string
	named  int // named counts the fields that it names.
	lines  int // lines counts the lines above it.
	titles int // titles counts those of them that have text.
	offset int // offset is its position in bytes.

	fence string // fence is the marker of a code fence that opens above it, if any.
}

var fenceLine = regexp.MustCompile("^\\s*(`{3,}|~{3,})[^`,;\t]*[\\s,;]*$")

// fenceMarker returns the backticks or tildes with which a line opens a code fence of Markdown, or "".
// A spreadsheet may have added delimiters to the line.
func fenceMarker(line []byte) string {
	if match := fenceLine.FindSubmatch(line); match != nil {
		return string(match[1])
	}
	return ""
}

// findHeader returns the line that names the most fields, and consumes the lines above it. If no line
// names one, or the dialect names the columns, that is the first line with text.
func (opt Options) findHeader(r *bufio.Reader, format string) (header, error) {
	var best header
	var above [][]byte
	for offset, titles := 0, 0; len(above) < HeaderLines; {
		line, next, err := lineAt(r, offset)
		if err != nil {
			return best, err
		}

		h := opt.parseHeader(line, format)
		h.lines, h.titles, h.offset = len(above), titles, offset
		isHint := len(line) == len("sep=;") && bytes.HasPrefix(line, []byte("sep=")) // Excel reads and writes it.
		hasText := !isHint && (h.cells == nil || filled(h.cells) > 0) && !isSpace(line)
		namesAll := h.named == len(opt.Fields)
		switch {
		case !hasText && opt.Columns != nil && len(line) > 0 && !isHint: // It is a row, which has a number.
			best = h
		case hasText && titles == 0, best.comma == "":
			best = h
		case h.named > best.named && opt.standsApart(h, above):
			best = h
		case namesAll && h.named > 1 && best.named < h.named:
			return h, fmt.Errorf("line %d names the columns, but the lines above the header look like rows; move "+
				"the header to the first line, or remove them", h.lines+1)
		}

		isChosen := best.offset == offset && !isHint && len(line) > 0
		if next == offset || (isChosen && (opt.Columns != nil || (hasText && namesAll))) {
			break
		}
		if hasText {
			titles++
		}
		above = append(above, bytes.Clone(line))
		offset = next
	}

	for _, line := range above[:best.lines] {
		best.fence = cmp.Or(fenceMarker(line), best.fence)
	}
	_, err := r.Discard(best.offset)
	return best, err
}

// standsApart reports whether the lines above h cannot be part of its table, because they are comments
// or have fewer cells with text. An empty line above a header with several fields also sets it apart.
func (opt Options) standsApart(h header, above [][]byte) bool {
	width := func(line []byte) int {
		if bytes.HasPrefix(line, []byte("#")) {
			return 0
		}
		return filled(opt.split(line, h.comma))
	}
	isAsWide := func(line []byte) bool { return width(line) >= filled(h.cells) }
	followsGap := width(above[len(above)-1]) == 0 && (h.named > 1 || h.named == len(h.cells))
	return followsGap || !slices.ContainsFunc(above, isAsWide)
}

// filled counts the cells that have text.
func filled(cells []string) (n int) {
	for _, cell := range cells {
		if strings.TrimSpace(cell) != "" {
			n++
		}
	}
	return n
}

// lineAt returns the line of r at an offset and the offset of the next one, without consuming them. A
// line ends with the buffer at the latest.
func lineAt(r *bufio.Reader, start int) (line []byte, next int, err error) {
	for searched := start; ; {
		head, _ := r.Peek(r.Buffered())
		end := len(head)
		if i := bytes.IndexAny(head[searched:], "\r\n"); i >= 0 {
			end = searched + i
			if size, mayGrow := endingSize(head[end:]); !mayGrow {
				return head[start:end], end + size, nil
			}
		}

		searched = end
		head, err := r.Peek(len(head) + 1)
		if errors.Is(err, io.EOF) || errors.Is(err, bufio.ErrBufferFull) {
			return head[start:end], len(head), nil
		} else if err != nil {
			return nil, 0, err
		}
	}
}

// split returns the cells of a line, or nil if its quotes are invalid.
func (opt Options) split(line []byte, comma string) []string {
	s := opt.newScanner(comma)
	s.rest, s.maxRow, s.padded = line, len(line), comma != " "
	if s.scan() != nil {
		return nil
	}
	return s.strings()
}

// parseHeader splits a line at the first likely delimiter with which it fits. If there is none, the
// delimiter is the dialect's, or the first one that splits a CSV file's line, or the format's.
func (opt Options) parseHeader(line []byte, format string) header {
	usual := "\t"
	if format == ".csv" {
		usual = ","
	}

	var fallback header
	for _, comma := range []string{cmp.Or(opt.Delimiter, usual), usual, "\t", ";", "|", ","} {
		h := header{comma: comma, cells: opt.split(line, comma)}
		for _, field := range opt.Fields {
			if slices.ContainsFunc(h.cells, func(cell string) bool { return holds(cell, field) }) {
				h.named++
			}
		}

		hasAllColumns := len(h.cells) == len(opt.Columns) && (opt.Delimiter == "" || opt.Delimiter == comma)
		if h.cells != nil && (h.named > 0 || hasAllColumns) {
			return h
		}
		mayGuess := format == ".csv" && opt.Delimiter == "" && opt.Columns == nil && len(fallback.cells) == 1
		if fallback.comma == "" || (mayGuess && len(h.cells) > 1) {
			fallback = h
		}
	}
	return fallback
}

// isPadded reports whether a space follows each delimiter of the header, and so those of the rows.
func (h header) isPadded(line []byte) bool {
	delimiters := bytes.Count(line, []byte(h.comma))
	return h.named > 0 && h.comma != " " && delimiters > 0 && bytes.Count(line, []byte(h.comma+" ")) == delimiters
}

// IsHeader reports whether a line of plain text is more likely the header of a table with the field.
// number is the line's one-based number.
func IsHeader(line []byte, number int, field string) bool {
	if number > HeaderLines || len(line) > 1<<16 {
		return false
	}

	h := Options{Fields: []string{field}}.parseHeader(line, ".txt")
	mayBeProse := bytes.Contains(line, []byte(h.comma+" "))
	if number > 1 { // The field's name alone may well be a text.
		return h.named > 0 && filled(h.cells) > 1 && !mayBeProse
	}

	const longestName = 3 // words
	isSentence := func(cell string) bool { return len(strings.Fields(cell)) > longestName }
	return h.named > 0 && (!mayBeProse || !slices.ContainsFunc(h.cells, isSentence))
}

// CellsPerLine returns a delimiter that splits most lines into equally many cells, and their number, which is
// zero if they cannot be the rows of a table. all is false if some lines differ, as a title does. It skips empty
// lines and JSON values.
func CellsPerLine(lines [][]byte, d Dialect) (delimiter string, cells int, all bool) {
	lines = slices.DeleteFunc(slices.Clone(lines), func(line []byte) bool { return isSpace(line) || json.Valid(line) })
	for _, comma := range []string{cmp.Or(d.Delimiter, "\t"), "\t", ";", "|", ","} {
		counts := map[int]int{}
		for _, line := range lines {
			n := len((Options{Dialect: d}).split(line, comma))
			counts[cmp.Or(n, bytes.Count(line, []byte(comma))+1)]++ // If it cannot be split, its quotes are literal.
		}
		for n, count := range counts {
			if n > 1 && 2*count > len(lines) {
				return comma, n, count == len(lines)
			}
		}
	}
	return "", 0, false
}
