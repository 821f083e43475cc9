//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
import "C"

import "github.com/dptune/dpt/model/engine"

// This file holds the ops of post-norm encoders: LayerNorm, biases and exact GELU.

// LayerNormForward implements engine.Engine.
func (e *rowOps) LayerNormForward(
	y, c, r, x, delta engine.Tensor, g engine.NormWeight, b engine.Table, eps float64,
) {
	ym := mat(y)
	cm := mat(c)
	rm := mat(r)
	xm := mat(x)
	dm := mat(delta)
	gm := g.(*normWeight)
	checkNorm("LayerNormForward", ym, rm, xm, gm, 1)
	checkWide("LayerNormForward", "c", cm, xm.rows, xm.cols)
	check("LayerNormForward", "delta", dm, xm.rows, xm.cols)
	e.each(xm.rows, 5*xm.cols, C.dpt_rows{
		op: C.DPT_LAYER_NORM, cols: C.long(gm.n), y: ym.mat(), y2: cm.mat(), r: rm.mat(), x: xm.mat(), x2: dm.mat(),
		weight: (*C.float)(gm.p), bias: biasRow("LayerNormForward", b, gm.n), eps: C.double(eps),
	})
}

// LayerNormBackward implements engine.Engine.
func (e *rowOps) LayerNormBackward(ds, dy, c, r engine.Tensor, g engine.NormWeight) {
	dsm := mat(ds)
	dym := mat(dy)
	cm := mat(c)
	rm := mat(r)
	gm := g.(*normWeight)
	checkNorm("LayerNormBackward", dsm, rm, cm, gm, 1)
	check("LayerNormBackward", "dy", dym, cm.rows, cm.cols)
	e.each(cm.rows, 5*cm.cols, C.dpt_rows{
		op: C.DPT_LAYER_NORM_BACKWARD, cols: C.long(gm.n), y: dsm.mat(), x2: dym.mat(), x: cm.mat(), r: rm.mat(),
		weight: (*C.float)(gm.p),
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
	ym := mat(y)
	xm := mat(x)
	check("GELUForward", "y", ym, xm.rows, xm.cols)
	e.each(xm.rows, 20*xm.cols, C.dpt_rows{op: C.DPT_GELU, cols: C.long(xm.cols), y: ym.mat(), x: xm.mat()})
}

// GELUBackward implements engine.Engine.
func (e *rowOps) GELUBackward(dx, dy, x engine.Tensor) {
	dxm := mat(dx)
	dym := mat(dy)
	xm := mat(x)
	check("GELUBackward", "dx", dxm, xm.rows, xm.cols)
	check("GELUBackward", "dy", dym, xm.rows, xm.cols)
	e.each(xm.rows, 20*xm.cols,
		C.dpt_rows{op: C.DPT_GELU_BACKWARD, cols: C.long(xm.cols), y: dxm.mat(), x: dym.mat(), x2: xm.mat()})
}

func biasRow(op string, b engine.Table, cols int) *C.float {
	w := &b.(*table).w
	check(op, "b", w, 1, cols)
	return (*C.float)(w.p)
}
