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
	"fmt"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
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
	ym := mat(y)
	rm := mat(r)
	xm := mat(x)
	gm := g.(*normWeight)
	checkNorm("NormForward", ym, rm, xm, gm, rm.cols)

	e.each(xm.rows, 2*xm.cols, C.dpt_rows{
		op:     C.DPT_NORM,
		heads:  C.long(rm.cols),
		cols:   C.long(gm.n),
		y:      ym.mat(),
		r:      rm.mat(),
		x:      xm.mat(),
		weight: (*C.float)(gm.p),
		eps:    C.double(eps),
	})
}

// AddNormForward implements engine.Engine.
func (e *rowOps) AddNormForward(sum, y, r, x, delta engine.Tensor, g engine.NormWeight, eps float64) {
	sm := mat(sum)
	ym := mat(y)
	rm := mat(r)
	xm := mat(x)
	dm := mat(delta)
	gm := g.(*normWeight)
	checkNorm("AddNormForward", ym, rm, xm, gm, 1)
	check("AddNormForward", "sum", sm, xm.rows, xm.cols)
	check("AddNormForward", "delta", dm, xm.rows, xm.cols)

	e.each(xm.rows, 3*xm.cols, C.dpt_rows{
		op:     C.DPT_ADD_NORM,
		cols:   C.long(gm.n),
		y2:     sm.mat(),
		y:      ym.mat(),
		r:      rm.mat(),
		x:      xm.mat(),
		x2:     dm.mat(),
		weight: (*C.float)(gm.p),
		eps:    C.double(eps),
	})
}

func checkNorm(op string, y, r, x *tensor, g *normWeight, heads int) {
	check(op, "x", x, x.rows, heads*g.n)
	check(op, "y", y, x.rows, x.cols)
	checkWide(op, "r", r, x.rows, heads)
}

// NormBackward implements engine.Engine.
func (e *rowOps) NormBackward(dx, dy, x, r engine.Tensor, g engine.NormWeight) {
	dxm := mat(dx)
	dym := mat(dy)
	xm := mat(x)
	rm := mat(r)
	gm := g.(*normWeight)
	checkNorm("NormBackward", dxm, rm, xm, gm, rm.cols)
	check("NormBackward", "dy", dym, xm.rows, xm.cols)

	e.each(xm.rows, 4*xm.cols, C.dpt_rows{
		op:     C.DPT_NORM_BACKWARD,
		heads:  C.long(rm.cols),
		cols:   C.long(gm.n),
		y:      dxm.mat(),
		x2:     dym.mat(),
		x:      xm.mat(),
		r:      rm.mat(),
		weight: (*C.float)(gm.p),
	})
}

// ReLUForward implements engine.Engine.
func (e *rowOps) ReLUForward(y, x engine.Tensor, positive engine.Mask) {
	ym := mat(y)
	xm := mat(x)
	check("ReLUForward", "y", ym, xm.rows, xm.cols)
	var bits C.dpt_bits
	if positive != nil {
		m := positive.(*mask)
		m.check("ReLUForward", xm.rows, xm.cols)
		bits = m.bits()
	}
	e.each(xm.rows, xm.cols, C.dpt_rows{op: C.DPT_RELU, cols: C.long(xm.cols), y: ym.mat(), x: xm.mat(), bits: bits})
}

// ReLUBackward implements engine.Engine.
func (e *rowOps) ReLUBackward(dx, dy engine.Tensor, positive engine.Mask) {
	dxm := mat(dx)
	dym := mat(dy)
	m := positive.(*mask)
	check("ReLUBackward", "dx", dxm, dym.rows, dym.cols)
	m.check("ReLUBackward", dym.rows, dym.cols)
	e.each(dym.rows, dym.cols,
		C.dpt_rows{op: C.DPT_RELU_BACKWARD, cols: C.long(dym.cols), y: dxm.mat(), x: dym.mat(), bits: m.bits()})
}

// GatedGELUForward implements engine.Engine.
func (e *rowOps) GatedGELUForward(y, x engine.Tensor) {
	ym := mat(y)
	xm := mat(x)
	check("GatedGELUForward", "x", xm, ym.rows, 2*ym.cols)
	e.each(ym.rows, 8*xm.cols, C.dpt_rows{op: C.DPT_GATED_GELU, cols: C.long(ym.cols), y: ym.mat(), x: xm.mat()})
}

// GatedGELUBackward implements engine.Engine.
func (e *rowOps) GatedGELUBackward(dx, dy, x engine.Tensor) {
	dxm := mat(dx)
	dym := mat(dy)
	xm := mat(x)
	check("GatedGELUBackward", "x", xm, dym.rows, 2*dym.cols)
	check("GatedGELUBackward", "dx", dxm, dym.rows, 2*dym.cols)
	e.each(dym.rows, 20*dym.cols,
		C.dpt_rows{op: C.DPT_GATED_GELU_BACKWARD, cols: C.long(dym.cols), y: dxm.mat(), x: dym.mat(), x2: xm.mat()})
}

// GatedSiLUForward implements engine.Engine.
func (e *rowOps) GatedSiLUForward(y, x engine.Tensor) {
	ym := mat(y)
	xm := mat(x)
	check("GatedSiLUForward", "x", xm, ym.rows, 2*ym.cols)
	e.each(ym.rows, 8*xm.cols, C.dpt_rows{op: C.DPT_GATED_SILU, cols: C.long(ym.cols), y: ym.mat(), x: xm.mat()})
}

// GatedSiLUBackward implements engine.Engine.
func (e *rowOps) GatedSiLUBackward(dx, dy, x engine.Tensor) {
	dxm := mat(dx)
	dym := mat(dy)
	xm := mat(x)
	check("GatedSiLUBackward", "x", xm, dym.rows, 2*dym.cols)
	check("GatedSiLUBackward", "dx", dxm, dym.rows, 2*dym.cols)
	e.each(dym.rows, 20*dym.cols,
		C.dpt_rows{op: C.DPT_GATED_SILU_BACKWARD, cols: C.long(dym.cols), y: dxm.mat(), x: dym.mat(), x2: xm.mat()})
}

// CrossEntropyForward implements engine.Engine.
func (e *rowOps) CrossEntropyForward(loss, lse, logits engine.Tensor, targets engine.Index) {
	lm := mat(loss)
	sm := mat(lse)
	xm := mat(logits)
	ids := targets.(*index)
	check("CrossEntropyForward", "loss", lm, xm.rows, 1)
	checkWide("CrossEntropyForward", "lse", sm, xm.rows, 1)
	checkIndex("CrossEntropyForward", ids, xm.rows, xm.cols)
	e.each(xm.rows, 8*xm.cols,
		C.dpt_rows{op: C.DPT_CROSS_ENTROPY, cols: C.long(xm.cols), y: lm.mat(), r: sm.mat(), x: xm.mat(), ids: ids.p})
}

// CrossEntropyBackward implements engine.Engine.
func (e *rowOps) CrossEntropyBackward(dlogits, logits, lse engine.Tensor, targets engine.Index) {
	dm := mat(dlogits)
	xm := mat(logits)
	sm := mat(lse)
	ids := targets.(*index)
	check("CrossEntropyBackward", "dlogits", dm, xm.rows, xm.cols)
	checkWide("CrossEntropyBackward", "lse", sm, xm.rows, 1)
	checkIndex("CrossEntropyBackward", ids, xm.rows, xm.cols)

	e.each(xm.rows, 8*xm.cols, C.dpt_rows{
		op:   C.DPT_CROSS_ENTROPY_BACKWARD,
		cols: C.long(xm.cols),
		y:    dm.mat(),
		r:    sm.mat(),
		x:    xm.mat(),
		ids:  ids.p,
	})
}

// checkIndex panics unless x has n elements in [0, limit).
func checkIndex(op string, x *index, n, limit int) {
	if len(x.ids) != n {
		panic(fmt.Sprintf("cpu: %s: index of %d, want %d", op, len(x.ids), n))
	}
	for i, id := range x.ids {
		if id < 0 || int(id) >= limit {
			panic(fmt.Sprintf("cpu: %s: index %d is %d, want one in [0, %d)", op, i, id, limit))
		}
	}
}

// Argmax implements engine.Engine.
func (e *rowOps) Argmax(dst []int32, logits engine.Tensor) error {
	m := mat(logits)
	if len(dst) != m.rows || m.cols == 0 {
		panic(fmt.Sprintf("cpu: Argmax: %d results from %d×%d", len(dst), m.rows, m.cols))
	}
	e.reserve(4 * m.rows)
	out := unsafe.Slice((*int32)(e.scratch[0].p), m.rows)
	e.each(m.rows, m.cols,
		C.dpt_rows{op: C.DPT_ARGMAX, cols: C.long(m.cols), x: m.mat(), out: (*C.int32_t)(e.scratch[0].p)})
	copy(dst, out)
	return nil
}
