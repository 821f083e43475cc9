package cli

import (
	"context"
	"io"
	"time"
)

const (
	// blockSize is the least that a program writes at once when it buffers its output.
	blockSize = 4096
	// blockWait is the time in which such a program refills a pipe that has just been emptied.
	blockWait = 5 * time.Millisecond
)

// Reader reads in a goroutine, because a read from a terminal or pipe cannot be canceled. An
// abandoned goroutine may live until the process exits, but it only writes to its own buffer.
type Reader struct {
	// OnPause, if set, is called before Read waits for a source that has paused. A command answers
	// what it has read there, so that it can batch all other input. Its error becomes that of Read.
	OnPause func() error

	ctx     context.Context
	src     io.Reader
	buf     []byte
	unread  []byte
	last    readResult
	results chan readResult
}

type readResult struct {
	n   int
	err error
}

// ContextReader returns a reader whose Read returns as soon as ctx is done, even if src is blocked.
func ContextReader(ctx context.Context, src io.Reader) *Reader {
	return &Reader{ctx: ctx, src: src, buf: make([]byte, 256<<10), results: make(chan readResult, 1)}
}

// Read implements [io.Reader].
func (r *Reader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	if len(r.unread) == 0 && r.last.err == nil {
		r.last = r.fill()
		r.unread = r.buf[:r.last.n]
	}
	if len(r.unread) == 0 {
		return 0, r.last.err
	}

	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// fill reads from the source once.
func (r *Reader) fill() readResult {
	go func() {
		n, err := r.src.Read(r.buf)
		r.results <- readResult{n, err}
	}()

	if r.OnPause != nil {
		// Less than a block comes from a person or a program that may be waiting for the answer.
		if r.last.n >= blockSize {
			select {
			case got := <-r.results:
				return got
			case <-time.After(blockWait):
			}
		}
		if err := r.OnPause(); err != nil {
			return readResult{err: err}
		}
	}

	select {
	case got := <-r.results:
		return got
	case <-r.ctx.Done():
		return readResult{err: context.Cause(r.ctx)}
	}
}
