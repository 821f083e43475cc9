package portable

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// weightStore creates and updates weights.
type weightStore[F Float] struct{}

// linear is a weight stored in one of two orientations. One direction of the layer uses dot
// matmuls and the other uses axpy, which skips zero inputs. A weight that follows a ReLU is stored
// transposed, so that axpy runs on the sparse forward activations. Other weights use axpy in the
// backward pass, where ReLU makes the gradient sparse.
type linear[F Float] struct {
	out, in    int
	transposed bool
	w          matrix[F] // [out, in], or [in, out] if transposed
}

func (l *linear[F]) Out() int { return l.out }
func (l *linear[F]) In() int  { return l.in }

// NewLinear copies the stacked weights.
func (e *weightStore[F]) NewLinear(spec engine.LinearSpec) (engine.Linear, error) {
	out, err := spec.Out()
	if err != nil {
		return nil, err
	}

	l := &linear[F]{out: out, in: spec.In, transposed: spec.SparseInput}
	if l.transposed {
		l.w = newMatrix[F](spec.In, out)
	} else {
		l.w = newMatrix[F](out, spec.In)
	}

	l.fill(spec.Weights)
	return l, nil
}

// fill copies stacked weights.
func (l *linear[F]) fill(weights [][]float32) {
	o := 0
	for _, w := range weights {
		for ; len(w) > 0; w = w[l.in:] {
			for i, v := range w[:l.in] {
				if l.transposed {
					l.w.data[i*l.w.ld+o] = F(v)
				} else {
					l.w.data[o*l.w.ld+i] = F(v)
				}
			}
			o++
		}
	}
}

func newMatrix[F Float](rows, cols int) matrix[F] {
	ld := padded(cols)
	return matrix[F]{rows: rows, cols: cols, ld: ld, data: aligned[F](rows * ld)}
}

// table is an embedding table.
type table[F Float] struct{ w matrix[F] }

func (t *table[F]) Rows() int { return t.w.rows }
func (t *table[F]) Cols() int { return t.w.cols }

// NewTable copies an embedding table.
func (e *weightStore[F]) NewTable(rows, cols int, w []float32) (engine.Table, error) {
	if err := check.NewTable(rows, cols, w); err != nil {
		return nil, err
	}
	t := &table[F]{w: newMatrix[F](rows, cols)}
	fill(&t.w, w)
	return t, nil
}

// fill copies src, row-major, into m.
func fill[F Float](m *matrix[F], src []float32) {
	for i := range m.rows {
		row := m.row(i)
		values := src[i*m.cols : (i+1)*m.cols]
		if same, ok := any(row).([]float32); ok {
			copy(same, values)
			continue
		}
		for j, v := range values {
			row[j] = F(v)
		}
	}
}

// TableLinear shares the table's memory.
func (e *weightStore[F]) TableLinear(t engine.Table) (engine.Linear, error) {
	tb := t.(*table[F])
	return &linear[F]{out: tb.w.rows, in: tb.w.cols, w: tb.w}, nil
}

type normWeight[F Float] struct{ w []F }

func (g *normWeight[F]) Len() int { return len(g.w) }

// NewNormWeight copies the scale of a norm.
func (e *weightStore[F]) NewNormWeight(w []float32) (engine.NormWeight, error) {
	g := &normWeight[F]{w: make([]F, len(w))}
	for i, v := range w {
		g.w[i] = F(v)
	}
	return g, nil
}

// bias holds, per head, one value for each distance lo..hi.
type bias[F Float] struct {
	heads, lo, hi int
	values        []F
}

func (b *bias[F]) Heads() int { return b.heads }

// NewBias copies a bias table.
func (e *weightStore[F]) NewBias(heads, lo, hi int, values []float32) (engine.Bias, error) {
	if err := check.NewBias(heads, lo, hi, values); err != nil {
		return nil, err
	}
	b := &bias[F]{heads: heads, lo: lo, hi: hi, values: make([]F, len(values))}
	for i, v := range values {
		b.values[i] = F(v)
	}
	return b, nil
}

// add adds head h's bias to scores[j], whose distance is j - pos. A nil bias adds nothing.
func (b *bias[F]) add(h int, scores []F, pos int) {
	if b == nil {
		return
	}

	span := b.hi - b.lo + 1
	v := b.values[h*span : (h+1)*span]
	from := min(max(pos+b.lo, 0), len(scores))
	to := min(max(pos+b.hi+1, 0), len(scores))
	for j := range scores[:from] {
		scores[j] += v[0]
	}

	if from < to {
		mid := scores[from:to]
		for j, x := range v[from-pos-b.lo:][:len(mid)] {
			mid[j] += x
		}
	}

	for j := range scores[to:] {
		scores[to+j] += v[span-1]
	}
}

// SetLinear implements engine.Trainer.
func (e *weightStore[F]) SetLinear(w engine.Linear, weights ...[]float32) error {
	l := w.(*linear[F])
	if err := engine.CheckLinear(l, weights); err != nil {
		return err
	}
	l.fill(weights)
	return nil
}

// SetTable implements engine.Trainer.
func (e *weightStore[F]) SetTable(t engine.Table, w []float32) error {
	m := &t.(*table[F]).w
	if len(w) != m.rows*m.cols {
		return fmt.Errorf("table: %d new values, want %d×%d", len(w), m.rows, m.cols)
	}
	fill(m, w)
	return nil
}

// SetNormWeight implements engine.Trainer.
func (e *weightStore[F]) SetNormWeight(g engine.NormWeight, w []float32) error {
	return set("norm weight", g.(*normWeight[F]).w, w)
}

// SetBias implements engine.Trainer.
func (e *weightStore[F]) SetBias(b engine.Bias, values []float32) error {
	return set("bias", b.(*bias[F]).values, values)
}
