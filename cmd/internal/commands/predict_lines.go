package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/setting"
)

// lineReader reads the lines of an input, and names their positions in errors.
type lineReader struct {
	*dataset.Lines
	source *cli.Reader
	name   string // input name for error messages
	number int    // one-based number of the last line returned
}

// newLineReader reads UTF-8.
func newLineReader(ctx context.Context, name string, r io.Reader) *lineReader {
	in, _ := openLineReader(ctx, name, r, dataset.Dialect{}) // Only an encoding can be invalid.
	return in
}

func openLineReader(ctx context.Context, name string, r io.Reader, dialect dataset.Dialect) (*lineReader, error) {
	source := cli.ContextReader(ctx, r)
	lines, err := dataset.OpenLines(source, dialect)
	return &lineReader{Lines: lines, source: source, name: name}, err
}

// next returns the next line without its line ending, or io.EOF after the last line. The line is valid
// until the next call.
func (l *lineReader) next() ([]byte, error) { return l.located(l.Next()) }

// nextJSON is like next, but joins the lines of an indented object.
func (l *lineReader) nextJSON() ([]byte, error) { return l.located(l.NextJSON()) }

func (l *lineReader) located(line []byte, err error) ([]byte, error) {
	if errors.Is(err, io.EOF) {
		return nil, io.EOF
	}

	l.number = l.Number()
	if _, isTooLong := errors.AsType[*dataset.LimitError](err); isTooLong {
		return nil, l.errorf("%w", err)
	} else if err != nil {
		return nil, fmt.Errorf("%s: after line %d: %w", l.name, l.number-1, err)
	}
	return line, nil
}

// errorf returns a permanent error about the content of the line last returned.
func (l *lineReader) errorf(format string, args ...any) error {
	err := flags.NameInError(setting.Errorf(format, args...))
	return fault.Permanent(fmt.Errorf("%s: line %d: %w", l.name, l.number, err))
}

// unmarshal reads one JSON value that is the whole line. want describes the value for errors.
func (l *lineReader) unmarshal(line []byte, into any, want string) error {
	if len(bytes.TrimSpace(line)) == 0 {
		return l.errorf("found an empty line, want %s", want)
	}

	if !utf8.Valid(line) { // Unmarshal would replace the bytes silently.
		return l.errorf("the line is not valid UTF-8; convert the input")
	}

	if err := json.Unmarshal(line, into); err != nil {
		if kind, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			if kind.Field != "" {
				return l.errorf("field %s: found %s, want %s", kind.Field, kind.Value, want)
			}
			return l.errorf("found %s, want %s", kind.Value, want)
		}
		return l.errorf("%w, want %s", err, want)
	}

	return nil
}

// openInput opens a data file; "-" is standard input. done closes it.
func openInput(path string, stdin io.Reader) (name string, r io.Reader, done func() error, err error) {
	if path == "-" {
		return "standard input", stdin, func() error { return nil }, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return "", nil, nil, err
	}
	return path, f, f.Close, nil
}
