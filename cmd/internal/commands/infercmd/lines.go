package infercmd

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/internal/fault"
)

// readSize is the size of one read in bytes.
const readSize = 256 << 10

// lineReader reads JSON lines of any length and counts them for errors.
type lineReader struct {
	name   string // input name for error messages
	src    *bufio.Reader
	number int // one-based number of the last line returned
}

func newLineReader(ctx context.Context, name string, r io.Reader) *lineReader {
	return &lineReader{name: name, src: bufio.NewReaderSize(cli.ContextReader(ctx, r), readSize)}
}

// next returns the next line without its line ending, or io.EOF after the last line. A last line
// without a line ending counts.
func (l *lineReader) next() ([]byte, error) {
	line, err := l.src.ReadBytes('\n')
	if err != nil && err != io.EOF {
		return nil, fmt.Errorf("%s: after line %d: %w", l.name, l.number, err)
	}
	if len(line) == 0 {
		return nil, io.EOF
	}

	l.number++
	return bytes.TrimRight(line, "\r\n"), nil
}

// wouldBlock reports whether next may block, in which case pending output should be flushed.
func (l *lineReader) wouldBlock() bool {
	rest, _ := l.src.Peek(l.src.Buffered())
	return bytes.IndexByte(rest, '\n') < 0
}

// errorf returns a permanent error about the content of the line last returned.
func (l *lineReader) errorf(format string, args ...any) error {
	return fault.Permanent(fmt.Errorf("%s: line %d: %w", l.name, l.number, fmt.Errorf(format, args...)))
}

// unmarshal reads one JSON value that is the whole line. want describes the value for errors.
func (l *lineReader) unmarshal(line []byte, into any, want string) error {
	if len(bytes.TrimSpace(line)) == 0 {
		return l.errorf("found an empty line, want %s", want)
	}

	if err := json.Unmarshal(line, into); err != nil {
		var kind *json.UnmarshalTypeError
		if errors.As(err, &kind) {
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
