package commands

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
)

func TestTokenize(t *testing.T) {
	long := strings.Repeat("x", 3*(256<<10))
	in := `"ab"` + "\n" + `""` + "\r\n" + ` "é\u00e9" ` + "\n\"" + long + "\"\n" + `"last, without a newline"`
	out := cmdtest.MustRun(t, strings.NewReader(in), "tokenize", "--tokenizer", "byte")
	rows := cmdtest.JSONLines[[]int32](t, out)
	require.Len(t, rows, 5)

	// ByT5: a byte's id is its value plus 3.
	for i, want := range []string{"ab", "", "éé", long, "last, without a newline"} {
		got := make([]byte, len(rows[i]))
		for j, id := range rows[i] {
			got[j] = byte(id - 3)
		}
		assert.Equalf(t, want, string(got), "row %d", i)
	}
	stdin := strings.NewReader("\"a\"\n\"\"\n")
	out = cmdtest.MustRun(t, stdin, "tokenize", "--tokenizer", "byte", "--eos")
	assert.Equal(t, "[100,1]\n[1]\n", out, "with --eos")

	out = cmdtest.MustRun(t, strings.NewReader(`""`), "tokenize", "--tokenizer", "byte")
	assert.Equal(t, "[]\n", out, "empty string")
}

// Output for the lines before an invalid one is flushed.
func TestTokenizeFlushesOnError(t *testing.T) {
	code, out, errs := cmdtest.Run(t, strings.NewReader("\"a\"\nx\n\"b\"\n"), "tokenize", "--tokenizer", "byte")
	assert.Equalf(t, 3, code, "stdout %q, stderr %q", out, errs)
	assert.Equal(t, "[100]\n", out)
	assert.Contains(t, errs, "line 2")
}

// Input is processed as a stream, and an interrupt ends a blocked read.
func TestTokenizeStreams(t *testing.T) {
	testutil.Watchdog(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	inReader, in := io.Pipe()
	outReader, out := io.Pipe()
	code := make(chan int)
	var errs strings.Builder
	go func() {
		code <- cli.Run(ctx, cmdtest.Root(), []string{"tokenize", "--tokenizer", "byte"},
			cli.IO{In: inReader, Out: out, Err: &errs})
	}()

	predictions := bufio.NewReader(outReader)
	for range 3 {
		_, err := io.WriteString(in, "\"a\"\n")
		require.NoError(t, err)
		line, err := predictions.ReadString('\n')
		require.NoError(t, err)
		require.Equal(t, "[100]\n", line)
	}

	cancel(&cli.Interrupted{Signal: stopSignal{}})
	want := "dpt tokenize: standard input: after line 3: stopped by signal: stop\n"
	assert.Equal(t, cli.ExitFailed, <-code)
	assert.Equal(t, want, errs.String())
	assert.NoError(t, errors.Join(in.Close(), out.Close()))
}

type stopSignal struct{}

func (stopSignal) String() string { return "stop" }
func (stopSignal) Signal()        {}

func FuzzErrorsNameTheirLine(f *testing.F) {
	f.Add("\"a\"\n{\"source\":\"b\"}\r\n\n")
	f.Add("no newline")
	f.Fuzz(func(t *testing.T, text string) {
		in := newLineReader(t.Context(), "test", strings.NewReader(text))
		for number := 1; ; number++ {
			line, err := in.next()
			if err != nil {
				require.Same(t, io.EOF, err)
				return
			}
			if err := in.unmarshal(line, new(string), "a text"); err != nil {
				require.ErrorContains(t, err, fmt.Sprintf("test: line %d: ", number))
			}
		}
	})
}
