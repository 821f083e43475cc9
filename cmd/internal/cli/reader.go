package cli

import (
	"context"
	"io"
)

// ContextReader returns a reader whose Read returns as soon as ctx is done, even if src is blocked.
func ContextReader(ctx context.Context, src io.Reader) io.Reader {
	return &interruptible{ctx: ctx, src: src, buf: make([]byte, 256<<10), results: make(chan readResult, 1)}
}

// interruptible reads in a goroutine, because a read from a terminal or pipe cannot be canceled. An
// abandoned goroutine may live until the process exits, but it only writes to its own buffer.
type interruptible struct {
	ctx     context.Context
	src     io.Reader
	buf     []byte
	results chan readResult
}

type readResult struct {
	n   int
	err error
}

func (r *interruptible) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}

	buf := r.buf[:min(len(p), len(r.buf))]
	go func() {
		n, err := r.src.Read(buf)
		r.results <- readResult{n, err}
	}()

	select {
	case got := <-r.results:
		copy(p, buf[:got.n])
		return got.n, got.err
	case <-r.ctx.Done():
		return 0, context.Cause(r.ctx)
	}
}
