//go:build cgo && unix && (amd64 || arm64)

package cpu

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// heads is a weight with a block W_h [d, in] per head.
type heads struct {
	d, in    int
	expand   []*packed // [d, in]
	contract []*packed // [in, d]
}

func (h *heads) Heads() int { return len(h.expand) }
func (h *heads) Dim() int   { return h.d }
func (h *heads) In() int    { return h.in }

// NewHeads packs the blocks of w.
func (e *linearOps) NewHeads(n, in int, w []float32) (engine.Heads, error) {
	if err := check.NewHeads(n, in, w); err != nil {
		return nil, err
	}

	h := &heads{d: len(w) / (n * in), in: in}
	for i := range n {
		l, err := e.backend.pack(w[i*h.d*in:(i+1)*h.d*in], h.d, in)
		if err != nil {
			return nil, fmt.Errorf("heads: %w", err)
		}
		h.contract = append(h.contract, l.forward...)
		h.expand = append(h.expand, l.backward...)
	}

	return h, nil
}

// ExpandHeads implements engine.Engine.
func (e *linearOps) ExpandHeads(y, x engine.Tensor, w engine.Heads) {
	h := w.(*heads)
	narrow, wide := h.operands("ExpandHeads", mat(x), mat(y))
	e.multiply(product{x: narrow, xStep: h.d, y: wide, yStep: mat(y).ld, w: h.expand})
}

// ContractHeads implements engine.Engine.
func (e *linearOps) ContractHeads(y, x engine.Tensor, w engine.Heads) {
	h := w.(*heads)
	narrow, wide := h.operands("ContractHeads", mat(y), mat(x))
	e.multiply(product{x: wide, xStep: mat(x).ld, y: narrow, yStep: h.d, w: h.contract})
}

// operands returns the first head's views: [n, d] of the concatenated-heads tensor and [n, in] of
// the row-per-head tensor.
func (h *heads) operands(op string, side, rows *tensor) (narrow, wide tensor) {
	n := side.rows
	check.Heads(op, side, rows, h)
	narrow = tensor{rows: n, cols: h.d, ld: side.ld, dt: side.dt, p: side.p}
	wide = tensor{rows: n, cols: h.in, ld: h.Heads() * rows.ld, dt: rows.dt, p: rows.p}
	return narrow, wide
}
