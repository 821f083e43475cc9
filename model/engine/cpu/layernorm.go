//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
import "C"

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// This file holds the ops of post-norm encoders: LayerNorm, biases and exact GELU.

// LayerNormForward implements engine.Engine.
func (e *rowOps) LayerNormForward(
	y, c, r, x, delta engine.Tensor, g engine.NormWeight, b engine.Table, eps float64,
) {
	gm := g.(*normWeight)
	check.Norm("LayerNormForward", x, r, g, 1, y, c, delta)
	e.each(x.Rows(), 5*x.Cols(), C.dpt_rows{
		op: C.DPT_LAYER_NORM, cols: C.long(gm.n), y: operand(y), y2: wideOperand(c), r: wideOperand(r),
		x: operand(x), x2: operand(delta),
		weight: (*C.float)(gm.p), bias: biasRow("LayerNormForward", b, gm.n), eps: C.double(eps),
	})
}

// LayerNormBackward implements engine.Engine.
func (e *rowOps) LayerNormBackward(ds, dy, c, r engine.Tensor, g engine.NormWeight) {
	gm := g.(*normWeight)
	check.Norm("LayerNormBackward", c, r, g, 1, ds, dy)
	e.each(c.Rows(), 5*c.Cols(), C.dpt_rows{
		op: C.DPT_LAYER_NORM_BACKWARD, cols: C.long(gm.n), y: operand(ds), x2: operand(dy), x: operand(c),
		r: wideOperand(r), weight: (*C.float)(gm.p),
	})
}

// AddBias implements engine.Engine.
func (e *rowOps) AddBias(y engine.Tensor, b engine.Table) {
	ym := mat(y)
	e.each(ym.rows, ym.cols,
		C.dpt_rows{op: C.DPT_ADD_BIAS, cols: C.long(ym.cols), y: ym.mat(), bias: biasRow("AddBias", b, ym.cols)})
}

// GELUForward implements engine.Engine.
func (e *rowOps) GELUForward(y, x engine.Tensor) {
	check.Same("GELUForward", x, y)
	e.each(x.Rows(), 20*x.Cols(), C.dpt_rows{op: C.DPT_GELU, cols: C.long(x.Cols()), y: operand(y), x: operand(x)})
}

// GELUBackward implements engine.Engine.
func (e *rowOps) GELUBackward(dx, dy, x engine.Tensor) {
	check.Same("GELUBackward", x, dx, dy)
	e.each(x.Rows(), 20*x.Cols(),
		C.dpt_rows{op: C.DPT_GELU_BACKWARD, cols: C.long(x.Cols()), y: operand(dx), x: operand(dy), x2: operand(x)})
}

func biasRow(op string, b engine.Table, cols int) *C.float {
	check.Shape(op, "b", b, 1, cols)
	return (*C.float)(b.(*table).w.p)
}
