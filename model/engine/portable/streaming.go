package portable

import (
	"cmp"

	"gonum.org/v1/gonum/blas"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// Streaming is a single-threaded engine for one-off inference that keeps no copy of the weights. It
// reads those of a linear layer for each matmul and shares the memory of tables, so the checkpoint
// must stay open. It supports no backward pass.
type Streaming struct {
	*Engine[float32]
	err error
}

var _ engine.Streamer = (*Streaming)(nil)

// NewStreaming returns an engine, which the caller must close.
func NewStreaming() *Streaming { return &Streaming{Engine: New[float32](1)} }

// Err returns the first error from reading weights, which invalidates all later results.
func (e *Streaming) Err() error { return e.err }

type streamedLinear struct {
	out, in int
	parts   []engine.WeightReader
}

func (l *streamedLinear) Out() int { return l.out }
func (l *streamedLinear) In() int  { return l.in }

// StreamLinear implements engine.Streamer.
func (e *Streaming) StreamLinear(out, in int, parts []engine.WeightReader) engine.Linear {
	return &streamedLinear{out, in, parts}
}

// NewTable returns a table that shares the memory of w.
func (e *Streaming) NewTable(rows, cols int, w []float32) (engine.Table, error) {
	if err := check.NewTable(rows, cols, w); err != nil {
		return nil, err
	}
	return &table[float32]{matrix[float32]{rows: rows, cols: cols, ld: cols, data: w}}, nil
}

// LinearForward implements engine.Engine.
func (e *Streaming) LinearForward(y, x engine.Tensor, w engine.Linear) {
	l, streamed := w.(*streamedLinear)
	if !streamed {
		e.Engine.LinearForward(y, x, w)
		return
	}
	if x.Rows() == 0 {
		return
	}

	columns := *mat[float32](y)
	multiply := func(values []float32) {
		columns.cols = len(values) / l.in
		weight := matrix[float32]{rows: columns.cols, cols: l.in, ld: l.in, data: values}
		e.multiply(gemmTask[float32]{
			tb: blas.Trans, m: columns.rows, n: columns.cols, k: l.in, a: *mat[float32](x), b: weight, c: columns,
		})
		columns.data = columns.data[columns.cols:]
	}
	for _, read := range l.parts {
		if err := read(multiply); err != nil {
			e.err = cmp.Or(e.err, err)
			return
		}
	}
}
