//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
//
// static void dpt_rows_run(const dpt_kernels *k, const dpt_rows *a, long from, long to) {
//	k->rows(a, from, to);
// }
//
// static void dpt_rows_copy(const dpt_kernels *k, int op, dpt_mat y, dpt_mat x,
//		long rows, long cols) {
//	dpt_rows a = {.op = op, .y = y, .x = x, .cols = cols};
//	k->rows(&a, 0, rows);
// }
import "C"

import (
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// rowOps implements norms, activations and losses.
type rowOps struct{ *executor }

// rowsTask runs a row-wise op on rowsPerPart rows per part.
type rowsTask struct {
	e    *executor
	rows int
	args C.dpt_rows
}

const rowsPerPart = 32

// each runs an op over rows rows, at about cost scalar operations per row.
func (e *executor) each(rows, cost int, args C.dpt_rows) {
	t := &e.rows
	t.e = e
	t.rows = rows
	t.args = args
	e.run((rows+rowsPerPart-1)/rowsPerPart, rows*cost, t)
	t.args = C.dpt_rows{}
}

func (t *rowsTask) Do(part, _ int) {
	from := part * rowsPerPart
	C.dpt_rows_run(t.e.kernels, &t.args, C.long(from), C.long(min(t.rows, from+rowsPerPart)))
}

// copyRows runs DPT_COPY or DPT_ADD on the calling goroutine.
func (e *executor) copyRows(op C.int, y, x C.dpt_mat, rows, cols int) {
	C.dpt_rows_copy(e.kernels, op, y, x, C.long(rows), C.long(cols))
}

// NormForward implements engine.Engine.
func (e *rowOps) NormForward(y, r, x engine.Tensor, g engine.NormWeight, eps float64) {
	gm := g.(*normWeight)
	check.Norm("NormForward", x, r, g, r.Cols(), y)

	e.each(x.Rows(), 2*x.Cols(), C.dpt_rows{
		op:     C.DPT_NORM,
		heads:  C.long(r.Cols()),
		cols:   C.long(gm.n),
		y:      operand(y),
		r:      wideOperand(r),
		x:      operand(x),
		weight: (*C.float)(gm.p),
		eps:    C.double(eps),
	})
}

// AddNormForward implements engine.Engine.
func (e *rowOps) AddNormForward(sum, y, r, x, delta engine.Tensor, g engine.NormWeight, eps float64) {
	gm := g.(*normWeight)
	check.Norm("AddNormForward", x, r, g, 1, y, sum, delta)

	e.each(x.Rows(), 3*x.Cols(), C.dpt_rows{
		op:     C.DPT_ADD_NORM,
		cols:   C.long(gm.n),
		y2:     operand(sum),
		y:      operand(y),
		r:      wideOperand(r),
		x:      operand(x),
		x2:     operand(delta),
		weight: (*C.float)(gm.p),
		eps:    C.double(eps),
	})
}

// NormBackward implements engine.Engine.
func (e *rowOps) NormBackward(dx, dy, x, r engine.Tensor, g engine.NormWeight) {
	gm := g.(*normWeight)
	check.Norm("NormBackward", x, r, g, r.Cols(), dx, dy)

	e.each(x.Rows(), 4*x.Cols(), C.dpt_rows{
		op:     C.DPT_NORM_BACKWARD,
		heads:  C.long(r.Cols()),
		cols:   C.long(gm.n),
		y:      operand(dx),
		x2:     operand(dy),
		x:      operand(x),
		r:      wideOperand(r),
		weight: (*C.float)(gm.p),
	})
}

// ReLUForward implements engine.Engine.
func (e *rowOps) ReLUForward(y, x engine.Tensor, positive engine.Mask) {
	check.Same("ReLUForward", x, y)
	var bits C.dpt_bits
	if positive != nil {
		check.Same("ReLUForward", x, positive)
		bits = positive.(*mask).bits()
	}
	e.each(x.Rows(), x.Cols(),
		C.dpt_rows{op: C.DPT_RELU, cols: C.long(x.Cols()), y: operand(y), x: operand(x), bits: bits})
}

// ReLUBackward implements engine.Engine.
func (e *rowOps) ReLUBackward(dx, dy engine.Tensor, positive engine.Mask) {
	m := positive.(*mask)
	check.Same("ReLUBackward", dy, dx, positive)
	e.each(dy.Rows(), dy.Cols(),
		C.dpt_rows{op: C.DPT_RELU_BACKWARD, cols: C.long(dy.Cols()), y: operand(dx), x: operand(dy), bits: m.bits()})
}

// GatedGELUForward implements engine.Engine.
func (e *rowOps) GatedGELUForward(y, x engine.Tensor) {
	e.gated(C.DPT_GATED_GELU, y, x)
}

// GatedGELUBackward implements engine.Engine.
func (e *rowOps) GatedGELUBackward(dx, dy, x engine.Tensor) {
	e.gatedBackward(C.DPT_GATED_GELU_BACKWARD, dx, dy, x)
}

// GatedSiLUForward implements engine.Engine.
func (e *rowOps) GatedSiLUForward(y, x engine.Tensor) {
	e.gated(C.DPT_GATED_SILU, y, x)
}

// GatedSiLUBackward implements engine.Engine.
func (e *rowOps) GatedSiLUBackward(dx, dy, x engine.Tensor) {
	e.gatedBackward(C.DPT_GATED_SILU_BACKWARD, dx, dy, x)
}

func (e *rowOps) gated(op C.int, y, x engine.Tensor) {
	check.Gated("a gated activation", y, x)
	e.each(y.Rows(), 8*x.Cols(), C.dpt_rows{op: op, cols: C.long(y.Cols()), y: operand(y), x: operand(x)})
}

func (e *rowOps) gatedBackward(op C.int, dx, dy, x engine.Tensor) {
	check.Gated("the gradient of a gated activation", dy, x, dx)
	e.each(dy.Rows(), 20*dy.Cols(),
		C.dpt_rows{op: op, cols: C.long(dy.Cols()), y: operand(dx), x: operand(dy), x2: operand(x)})
}

// CrossEntropyForward implements engine.Engine.
func (e *rowOps) CrossEntropyForward(loss, lse, logits engine.Tensor, targets engine.Index) {
	ids := targets.(*index)
	check.CrossEntropy("CrossEntropyForward", logits, lse, ids.ids)
	check.Same("CrossEntropyForward", lse, loss)
	e.each(logits.Rows(), 8*logits.Cols(), C.dpt_rows{
		op: C.DPT_CROSS_ENTROPY, cols: C.long(logits.Cols()),
		y: operand(loss), r: wideOperand(lse), x: operand(logits), ids: ids.p,
	})
}

// CrossEntropyBackward implements engine.Engine.
func (e *rowOps) CrossEntropyBackward(dlogits, logits, lse engine.Tensor, targets engine.Index) {
	ids := targets.(*index)
	check.CrossEntropy("CrossEntropyBackward", logits, lse, ids.ids)
	check.Same("CrossEntropyBackward", logits, dlogits)

	e.each(logits.Rows(), 8*logits.Cols(), C.dpt_rows{
		op:   C.DPT_CROSS_ENTROPY_BACKWARD,
		cols: C.long(logits.Cols()),
		y:    operand(dlogits),
		r:    wideOperand(lse),
		x:    operand(logits),
		ids:  ids.p,
	})
}

// Argmax implements engine.Engine.
func (e *rowOps) Argmax(dst []int32, logits engine.Tensor) error {
	m := mat(logits)
	check.Argmax(dst, logits)
	e.reserve(4 * m.rows)
	out := unsafe.Slice((*int32)(e.scratch[0].p), m.rows)
	e.each(m.rows, m.cols,
		C.dpt_rows{op: C.DPT_ARGMAX, cols: C.long(m.cols), x: m.mat(), out: (*C.int32_t)(e.scratch[0].p)})
	copy(dst, out)
	return nil
}
