//go:build gpu && cgo

package cuda

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// heads is a weight [heads·d, in] in the matmul dtype, with d rows per head.
type heads struct {
	n, d int
	w    matrix
}

func (h *heads) Heads() int { return h.n }
func (h *heads) Dim() int   { return h.d }
func (h *heads) In() int    { return int(h.w.cols) }

// NewHeads copies w.
func (e *linearOps) NewHeads(n, in int, w []float32) (engine.Heads, error) {
	if err := check.NewHeads(n, in, w); err != nil {
		return nil, err
	}
	m, err := e.newWeight(len(w)/in, in)
	if err != nil {
		return nil, fmt.Errorf("heads: %w", err)
	}
	e.fill(m, [][]float32{w})
	return &heads{n, len(w) / (n * in), m}, nil
}

// ExpandHeads: y [n·heads, in]; row i·heads+h = x[i, h·d:(h+1)·d]·w_h for x [n, heads·d].
func (e *linearOps) ExpandHeads(y, x engine.Tensor, w engine.Heads) {
	h := w.(*heads)
	ym := mat(y)
	xm := mat(x)
	check.Heads("ExpandHeads", x, y, w)

	e.multiply(matmul{
		c:           h.first(ym),
		a:           xm,
		b:           h.w,
		cStep:       int64(ym.ld),
		aStep:       int64(h.d),
		bStep:       int64(h.d) * int64(h.w.ld),
		rows:        xm.rows,
		cols:        h.w.cols,
		depth:       int32(h.d),
		bTransposed: 1,
	}, h.n)
}

// ContractHeads: y [n, heads·d]; y[i, h·d:(h+1)·d] = x[i·heads+h]·w_hᵀ for x [n·heads, in].
func (e *linearOps) ContractHeads(y, x engine.Tensor, w engine.Heads) {
	h := w.(*heads)
	ym := mat(y)
	xm := mat(x)
	check.Heads("ContractHeads", y, x, w)

	e.multiply(matmul{
		c:     ym,
		a:     h.first(xm),
		b:     h.w,
		cStep: int64(h.d),
		aStep: int64(xm.ld),
		bStep: int64(h.d) * int64(h.w.ld),
		rows:  ym.rows,
		cols:  int32(h.d),
		depth: h.w.cols,
	}, h.n)
}

// first is the first head's rows of a matrix with a row for each head.
func (h *heads) first(m matrix) matrix {
	m.rows /= int32(h.n)
	m.ld *= int32(h.n)
	return m
}
