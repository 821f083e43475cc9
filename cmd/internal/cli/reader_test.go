package cli

import (
	"bufio"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestReaderReportsOnlyRealPauses(t *testing.T) {
	const line = "1234567\n"
	block := strings.Repeat(line, blockSize/len(line))
	for name, c := range map[string]struct {
		write string
		gap   time.Duration
		want  []int // The lines between pauses.
	}{
		"a program that refills the pipe": {block, blockWait / 2, []int{1536}},
		"a program that stalls":           {block, 2 * blockWait, []int{512, 512, 512}},
		"a program that awaits answers":   {line, blockWait / 2, []int{1, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				src, w := io.Pipe()
				go func() {
					defer w.Close()
					for range 3 {
						_, _ = io.WriteString(w, c.write)
						time.Sleep(c.gap)
					}
				}()

				var batches []int
				lines := 0
				r := ContextReader(t.Context(), src)
				r.OnPause = func() error {
					if lines > 0 {
						batches = append(batches, lines)
					}
					lines = 0
					return nil
				}

				scanner := bufio.NewScanner(r)
				scanner.Buffer(nil, 2*len(line)) // A decoder also reads less than has arrived.
				for scanner.Scan() {
					lines++
				}
				assert.NoError(t, errors.Join(scanner.Err(), r.OnPause()))
				assert.Equal(t, c.want, batches)
			})
		})
	}
}

func TestReaderStopsAtTheErrorOfAPause(t *testing.T) {
	r := ContextReader(t.Context(), strings.NewReader("text"))
	r.OnPause = func() error { return io.ErrClosedPipe }
	_, err := io.ReadAll(r)
	assert.ErrorIs(t, err, io.ErrClosedPipe)
}
