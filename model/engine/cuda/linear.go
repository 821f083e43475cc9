//go:build gpu && cgo

package cuda

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// linearOps stores matmul weights and multiplies by them.
type linearOps struct {
	*executor
	planner *planner
}

// linear is a weight [out, in] in the matmul dtype, used in both directions.
type linear struct{ w matrix }

func (l *linear) Out() int { return int(l.w.rows) }
func (l *linear) In() int  { return int(l.w.cols) }

// NewLinear copies the stacked weights.
func (e *linearOps) NewLinear(spec engine.LinearSpec) (engine.Linear, error) {
	out, err := spec.Out()
	if err != nil {
		return nil, err
	}
	l, err := e.newLinear(out, spec.In)
	if err != nil {
		return nil, err
	}
	e.fill(l.w, spec.Weights)
	return l, nil
}

// newLinear allocates an uninitialized weight.
func (e *linearOps) newLinear(out, in int) (*linear, error) {
	w, err := e.newWeight(out, in)
	if err != nil {
		return nil, fmt.Errorf("linear: %w", err)
	}
	l := &linear{w}
	return l, e.planner.prepare(l.w)
}

// newWeight allocates a matrix in the matmul dtype with 16-byte aligned rows.
func (e *linearOps) newWeight(rows, cols int) (matrix, error) {
	m := matrix{rows: int32(rows), cols: int32(cols), ld: int32(cols+7) &^ 7, bf16: ofType[int32](e.executor, 0, 1)}
	var err error
	m.p, err = e.alloc(rows * int(m.ld) * m.size())
	return m, err
}

// fillBytes is about how many bytes of a weight are converted at a time.
const fillBytes = 8 << 20

// fill copies stacked weights into w.
func (e *linearOps) fill(w matrix, weights [][]float32) {
	row := 0
	cols := int(w.cols)
	for _, values := range weights {
		for len(values) > 0 {
			n := min(len(values)/cols, max(fillBytes/(4*cols), 1))
			e.upload(w.span(row, n), values[:n*cols])
			row += n
			values = values[n*cols:]
		}
	}
}

// SetLinear implements engine.Trainer.
func (e *linearOps) SetLinear(w engine.Linear, weights ...[]float32) error {
	l := w.(*linear)
	if err := engine.CheckLinear(l, weights); err != nil {
		return err
	}
	e.fill(l.w, weights)
	return nil
}

// TableLinear implements engine.Engine. In float32, the weight shares the table's memory.
func (e *linearOps) TableLinear(t engine.Table) (engine.Linear, error) {
	w := t.(*table).w
	if !e.bf16 {
		l := &linear{w}
		return l, e.planner.prepare(l.w)
	}
	l, err := e.newLinear(int(w.rows), int(w.cols))
	if err != nil {
		return nil, err
	}
	e.copyMatrix(l.w, w)
	return l, nil
}

// LinearForward: y [n,out] = x [n,in]·wᵀ.
func (e *linearOps) LinearForward(y, x engine.Tensor, w engine.Linear) {
	check.Linear("LinearForward", x, y, w)
	e.planner.matmul(mat(y), mat(x), w.(*linear).w, true, false)
}

// LinearBackward: dx [n,in] = dy [n,out]·w, or dx += dy·w.
func (e *linearOps) LinearBackward(dx, dy engine.Tensor, w engine.Linear, accumulate bool) {
	check.Linear("LinearBackward", dx, dy, w)
	e.planner.matmul(mat(dx), mat(dy), w.(*linear).w, false, accumulate)
}
