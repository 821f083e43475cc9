//go:build cgo && unix && (amd64 || arm64)

package cpu

import (
	"fmt"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// weightStore holds the weights that need no packing.
type weightStore struct{ memory *allocator }

// table is an embedding table or, with one row, a bias vector. It feeds the residual stream, so it
// is never rounded: it is stored as bfloat16 only if that is lossless.
type table struct{ w tensor }

func (t *table) Rows() int { return t.w.rows }
func (t *table) Cols() int { return t.w.cols }

// NewTable copies an embedding table.
func (e *weightStore) NewTable(rows, cols int, w []float32) (engine.Table, error) {
	if err := check.NewTable(rows, cols, w); err != nil {
		return nil, err
	}

	t := &table{tensor{rows: rows, cols: cols, ld: cols, dt: f32}}
	if rows > 1 && fitsBF16(w) { // The kernels read a bias as float32.
		t.w.dt = bf16
	}
	t.w.p = e.memory.hold(len(w) * t.w.dt.size())
	if t.w.p == nil {
		return nil, fmt.Errorf("table: no memory for %d elements", len(w))
	}

	upload(&t.w, w)
	return t, nil
}

type normWeight struct {
	n int
	p unsafe.Pointer
}

func (g *normWeight) Len() int { return g.n }

// NewNormWeight copies the scale of a norm.
func (e *weightStore) NewNormWeight(w []float32) (engine.NormWeight, error) {
	p, err := e.memory.keep(w)
	if err != nil {
		return nil, fmt.Errorf("norm weight: %w", err)
	}
	return &normWeight{len(w), p}, nil
}

// bias is a relative position bias for attention. For each head, it holds one value per distance
// in [lo, hi].
type bias struct {
	heads, lo, hi int
	p             unsafe.Pointer
}

func (b *bias) Heads() int { return b.heads }

// NewBias copies a bias table.
func (e *weightStore) NewBias(heads, lo, hi int, values []float32) (engine.Bias, error) {
	if err := check.NewBias(heads, lo, hi, values); err != nil {
		return nil, err
	}
	p, err := e.memory.keep(values)
	if err != nil {
		return nil, fmt.Errorf("bias: %w", err)
	}
	return &bias{heads, lo, hi, p}, nil
}

// SetTable implements engine.Trainer.
func (e *weightStore) SetTable(t engine.Table, w []float32) error {
	m := &t.(*table).w
	if m.dt == f32 {
		return setFloats("table", m.p, m.rows*m.cols, w)
	}
	if len(w) != m.rows*m.cols {
		return fmt.Errorf("table: %d new values, want %d", len(w), m.rows*m.cols)
	}

	p, err := e.memory.keep(w) // A trained table needs float32.
	if err == nil {
		m.p = p
		m.dt = f32
	}
	return err
}

// SetNormWeight implements engine.Trainer.
func (e *weightStore) SetNormWeight(g engine.NormWeight, w []float32) error {
	gm := g.(*normWeight)
	return setFloats("norm weight", gm.p, gm.n, w)
}

// SetBias implements engine.Trainer.
func (e *weightStore) SetBias(b engine.Bias, values []float32) error {
	bm := b.(*bias)
	return setFloats("bias", bm.p, bm.heads*(bm.hi-bm.lo+1), values)
}

func setFloats(what string, p unsafe.Pointer, n int, src []float32) error {
	if len(src) != n {
		return fmt.Errorf("%s: %d new values, want %d", what, len(src), n)
	}
	copy(unsafe.Slice((*float32)(p), n), src)
	return nil
}
