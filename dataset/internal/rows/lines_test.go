package rows

import (
	"errors"
	"io"
	"regexp"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
)

var (
	anyEnding = regexp.MustCompile("\r{0,2}\n|\r")
	lfEnding  = regexp.MustCompile("\n")
)

// splitLines is the reference for Lines.
func splitLines(text string, keepCR bool) (lines []string) {
	ending := anyEnding
	for text != "" {
		at := ending.FindStringIndex(text)
		if at == nil {
			at = []int{len(text), len(text)}
		}
		lines = append(lines, strings.TrimRight(text[:at[0]], "\r"))
		if keepCR && strings.HasSuffix(text[:at[1]], "\n") {
			ending = lfEnding
		}
		text = text[at[1]:]
	}
	return lines
}

func readLines(t *testing.T, r io.Reader, keepCR bool) (lines []string) {
	in := NewLines(r, MaxRow)
	in.KeepCR = keepCR
	for {
		line, err := in.Next()
		if errors.Is(err, io.EOF) {
			return lines
		}
		require.NoError(t, err)
		lines = append(lines, string(line))
		require.Equal(t, len(lines), in.Number())
	}
}

// A read can end within a line's ending, which must not change the lines.
func FuzzLines(f *testing.F) {
	for _, text := range []string{"a\nb\r\n\n", "no ending", "\r0", "a\r\r\nb\r\r\n", "a\r\r\r\nb\rc\r", "a\r\rb"} {
		f.Add(text, false)
		f.Add(text, true)
	}
	f.Fuzz(func(t *testing.T, text string, keepCR bool) {
		want := splitLines(text, keepCR)
		require.Equal(t, want, readLines(t, strings.NewReader(text), keepCR), "one read")
		require.Equal(t, want, readLines(t, iotest.OneByteReader(strings.NewReader(text)), keepCR), "byte by byte")
	})
}

// An ending that counted twice would add an empty row after each line of a table with one column.
func TestTableHasTheSameRowsWithEveryEnding(t *testing.T) {
	const table = "# title\ntext\ngood\n\n\"a,\nb\"\nbad\n"
	for _, ending := range []string{"\n", "\r\n", "\r", "\r\r\n"} {
		text := strings.ReplaceAll(table, "\n", ending)
		for _, in := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			r, err := OpenTable(in, ".csv", Options{Fields: []string{"text"}, MaxRow: MaxRow, EmptyRows: true})
			require.NoError(t, err)

			var cells []string
			for _, err = r.Next(); err == nil; _, err = r.Next() {
				cells = append(cells, r.Cells()...)
			}
			require.ErrorIs(t, err, io.EOF)
			require.Equal(t, []string{"good", "", "a,\nb", "bad"}, cells, "ending %q", ending)
			require.Equal(t, 8, r.Position(), "ending %q", ending)
		}
	}
}

// A file has several kinds of ending if another program has appended rows to it.
func TestTableMayMixTheEndingsWithLF(t *testing.T) {
	endings := []string{"\n", "\r\n", "\r\r\n"}
	for _, first := range endings {
		for _, later := range endings {
			text := "text" + first + strings.ReplaceAll("a\n\"b\nc\"\n\"d\re\"\n", "\n", later)
			require.Equal(t, []string{"a", "b\nc", "d\re"}, readCells(t, text), "%q", text)
		}
	}
}

func TestUnquotedCRIsTextOnlyAfterLFOrCRLF(t *testing.T) {
	for first, want := range map[string][]string{
		"\n": {"a\rb"}, "\r\n": {"a\rb"}, "\r": {"a", "b"}, "\r\r\n": {"a", "b"},
	} {
		require.Equal(t, want, readCells(t, "text"+first+"a\rb\r"), "%q", first)
	}
}

func readCells(t *testing.T, table string) (cells []string) {
	r, err := OpenTable(strings.NewReader(table), ".csv", Options{Fields: []string{"text"}, MaxRow: MaxRow})
	require.NoError(t, err)
	for _, err = r.Next(); err == nil; _, err = r.Next() {
		cells = append(cells, r.Cells()...)
	}
	require.ErrorIs(t, err, io.EOF)
	return cells
}

func TestFirstLineNeedsNoFurtherInput(t *testing.T) {
	for _, encoding := range []string{"utf-8", "latin1", "shift_jis"} {
		for _, typed := range []string{"y", "no", "yes"} {
			later := strings.NewReader("later\n")
			r, err := Dialect{Encoding: encoding}.Decode(io.MultiReader(strings.NewReader(typed+"\n"), later))
			require.NoError(t, err)

			line, err := NewLines(r, MaxRow).Next()
			require.NoError(t, err)
			require.Equal(t, typed, string(line))
			require.EqualValues(t, later.Size(), later.Len(), "%s in %s", typed, encoding)
		}
	}
}
