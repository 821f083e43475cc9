package dataset

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/internal/setting"
)

// Input reads the rows of a file or a stream for inference, with the reader of training. Unlike a split,
// it keeps empty rows, because users join predictions to their rows by position.
type Input struct {
	name   string
	reader rows.Reader
	file   *os.File // file is nil for a stream.
}

// Table describes the rows of a CSV or TSV input.
type Table = rows.Table

// OpenFile opens a data file with the task's reading options. The rows need only the given fields.
// Of a JSON document with several splits, it reads the test split if there is one, and otherwise
// all. The caller must close the result.
func (d TaskConfig) OpenFile(name string, fields []string) (*Input, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}

	reader, err := rows.Open(file, file, name, d.inputOptions(fields))
	if err != nil {
		file.Close()
		return nil, setting.Errorf("%s: %w", name, err)
	}
	return &Input{name: name, reader: reader, file: file}, nil
}

// OpenStream is like OpenFile for a stream, which errors call by the name. format is an extension
// without its dot, such as "csv".
func (d TaskConfig) OpenStream(r io.Reader, name, format string, fields []string) (*Input, error) {
	reader, err := rows.Open(nil, r, "."+format, d.inputOptions(fields))
	if err != nil {
		return nil, setting.Errorf("%s: %w", name, err)
	}
	return &Input{name: name, reader: reader}, nil
}

func (d TaskConfig) inputOptions(fields []string) rows.Options {
	opt := d.readOptions(fields)
	opt.Keys = splitNames[splitTest]
	opt.AllTables = true
	opt.EmptyRows = true
	return opt
}

// Table returns the table that is read, or nil for another format.
func (in *Input) Table() *Table {
	table, _ := in.reader.(*rows.Table)
	return table
}

// AboveHeader returns the number of lines with text that were skipped above the header.
func (in *Input) AboveHeader() int { return in.reader.Layout().AboveHeader }

// Each calls visit for each row, which is valid until it returns. It stops at the first error, to which
// it adds the position.
func (in *Input) Each(visit func(Row) error) error {
	for {
		o, err := in.reader.Next()
		if errors.Is(err, io.EOF) {
			return in.checkHeader()
		}
		if err == nil {
			err = o.Err()
		}
		if err == nil {
			err = visit(Row{o})
		}

		if errors.Is(err, rows.ErrHeader) {
			err = fmt.Errorf("%w; remove it", err)
		}
		if err != nil {
			return setting.Errorf("%s: %w", in.at(), err)
		}
	}
}

// checkHeader returns an error if a table has none of the fields. Its only line is then a row, and no header.
func (in *Input) checkHeader() error {
	if table := in.Table(); table != nil && table.Columns != nil && !table.HasFields() {
		return fmt.Errorf("%s: the columns of the task are %w from the header", in.name, ErrMissing)
	}
	return nil
}

// at locates the last row.
func (in *Input) at() string { return in.reader.Layout().Locate(in.name, in.reader.Position()) }

// Close closes the file, if there is one.
func (in *Input) Close() error {
	if in.file == nil {
		return nil
	}
	return in.file.Close()
}

// Columns returns the sorted names of the fields in the first row of a data file.
func Columns(file string, dialect Dialect) ([]string, error) {
	var fields []string // They reveal the header of conversations below a title.
	for _, format := range conversationFormats {
		fields = append(fields, format[0])
	}
	in, err := TaskConfig{Dialect: dialect}.OpenFile(file, slices.Compact(fields))
	if err != nil {
		return nil, err
	}
	defer in.Close()

	o, err := in.reader.Next()
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s has no examples, want at least one row", file)
	} else if err != nil {
		return nil, setting.Errorf("%s: %w", in.at(), err)
	}
	return o.Names(), nil
}

// OpenDecompressed opens a file, and undoes the compression that its name indicates, if any.
func OpenDecompressed(name string) (io.ReadCloser, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}

	plain, err := rows.Decompress(file, name)
	if err != nil {
		file.Close()
		return nil, setting.Errorf("%s: %w", name, err)
	}
	return struct {
		io.Reader
		io.Closer
	}{plain, file}, nil
}

// Lines reads a stream by lines, which may end in LF, CRLF or CR.
type Lines = rows.Lines

// LimitError reports that a line or a row exceeds the size limit.
type LimitError = rows.LimitError

// OpenLines returns the lines of a stream of texts or JSON values, each within the limit of a row.
func OpenLines(r io.Reader, dialect Dialect) (*Lines, error) {
	r, err := dialect.Decode(r)
	if err != nil {
		return nil, err
	}
	lines := rows.NewLines(r, rows.MaxRow)
	lines.KeepCR = true
	return lines, nil
}

// CheckText returns an error that names the option of the encoding, unless a line is UTF-8.
func CheckText(line []byte) error { return rows.CheckText(line) }

// HeaderLines is the number of lines among which a table has its header.
const HeaderLines = rows.HeaderLines

// IsHeader reports whether a line of plain text is more likely the header of a table with the field.
// number is the line's one-based number.
func IsHeader(line []byte, number int, field string) bool {
	return rows.IsHeader(line, number, field)
}

// CellsPerLine returns a delimiter that splits most lines into equally many cells, and their number, which is
// zero if they cannot be the rows of a table. all is false if some lines differ.
func CellsPerLine(lines [][]byte, dialect Dialect) (delimiter string, cells int, all bool) {
	return rows.CellsPerLine(lines, dialect)
}
