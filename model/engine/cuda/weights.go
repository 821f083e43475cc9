//go:build gpu && cgo

package cuda

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// weightStore holds embedding tables, norm weights and biases. They are not matmul operands and
// stay in float32.
type weightStore struct{ *executor }

// table is an embedding table.
type table struct{ w matrix }

func (t *table) Rows() int { return int(t.w.rows) }
func (t *table) Cols() int { return int(t.w.cols) }

// NewTable copies an embedding table.
func (e *weightStore) NewTable(rows, cols int, w []float32) (engine.Table, error) {
	if err := check.NewTable(rows, cols, w); err != nil {
		return nil, err
	}
	p, err := e.keep(w)
	if err != nil {
		return nil, fmt.Errorf("table: %w", err)
	}
	return &table{dense(p, rows, cols)}, nil
}

// keep copies w to the GPU.
func (e *weightStore) keep(w []float32) (driver.Pointer, error) {
	p, err := e.alloc(4 * len(w))
	if err != nil {
		return 0, err
	}
	e.upload(dense(p, 1, len(w)), w)
	return p, nil
}

type normWeight struct{ w matrix }

func (g *normWeight) Len() int { return int(g.w.cols) }

// NewNormWeight copies the scale of a norm.
func (e *weightStore) NewNormWeight(w []float32) (engine.NormWeight, error) {
	if len(w) > maxNormCols {
		return nil, fmt.Errorf("norm weight: %d elements, want at most %d for a norm on a GPU", len(w), maxNormCols)
	}
	p, err := e.keep(w)
	if err != nil {
		return nil, fmt.Errorf("norm weight: %w", err)
	}
	return &normWeight{dense(p, 1, len(w))}, nil
}

// bias holds, per head, one value for each distance lo..hi.
type bias struct {
	heads, lo, hi int
	p             driver.Pointer
}

func (b *bias) Heads() int { return b.heads }

// NewBias copies a bias table.
func (e *weightStore) NewBias(heads, lo, hi int, values []float32) (engine.Bias, error) {
	if err := check.NewBias(heads, lo, hi, values); err != nil {
		return nil, err
	}
	p, err := e.keep(values)
	if err != nil {
		return nil, fmt.Errorf("bias: %w", err)
	}
	return &bias{heads, lo, hi, p}, nil
}

// SetTable replaces the values of a table.
func (e *weightStore) SetTable(t engine.Table, w []float32) error {
	m := t.(*table).w
	return e.set("table", m.p, int(m.rows)*int(m.cols), w)
}

// SetNormWeight implements engine.Trainer.
func (e *weightStore) SetNormWeight(g engine.NormWeight, w []float32) error {
	return e.set("norm weight", g.(*normWeight).w.p, g.Len(), w)
}

// SetBias replaces the values of a bias.
func (e *weightStore) SetBias(b engine.Bias, values []float32) error {
	bm := b.(*bias)
	return e.set("bias", bm.p, bm.heads*(bm.hi-bm.lo+1), values)
}

func (e *weightStore) set(what string, p driver.Pointer, n int, w []float32) error {
	if len(w) != n {
		return fmt.Errorf("%s: %d new values, want %d", what, len(w), n)
	}
	e.upload(dense(p, 1, n), w)
	return nil
}
