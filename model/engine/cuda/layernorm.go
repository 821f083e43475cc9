//go:build gpu && cgo

package cuda

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

// This file holds the ops of post-norm encoders: LayerNorm, biases and exact GELU.

type layerNormArgs struct {
	y, c, r, x, delta, normWeight, bias matrix
	eps                                 float32
}

type unaryArgs struct{ y, x matrix }

type geluBackwardArgs struct{ dx, dy, x matrix }

// LayerNormForward implements engine.Engine.
func (e *rowOps) LayerNormForward(
	y, c, r, x, delta engine.Tensor, g engine.NormWeight, b engine.Table, eps float64,
) {
	a := layerNormArgs{mat(y), mat(c), mat(r), mat(x), mat(delta), g.(*normWeight).w, b.(*table).w, float32(eps)}
	checkNorm("LayerNormForward", a.y, a.r, a.x, g, 1)
	a.c.check("LayerNormForward", x.Rows(), x.Cols())
	a.delta.check("LayerNormForward", x.Rows(), x.Cols())
	a.bias.check("LayerNormForward", 1, x.Cols())
	if a.x.rows > 0 {
		launch(e.executor, "layer_norm_forward", driver.Grid{X: int(a.x.rows)}, heldThreads(g.Len()), a)
	}
}

// LayerNormBackward implements engine.Engine.
func (e *rowOps) LayerNormBackward(ds, dy, c, r engine.Tensor, g engine.NormWeight) {
	a := normBackwardArgs{mat(ds), mat(dy), mat(c), mat(r), g.(*normWeight).w}
	checkNorm("LayerNormBackward", a.dx, a.r, a.x, g, 1)
	a.dy.check("LayerNormBackward", c.Rows(), c.Cols())
	if a.x.rows > 0 {
		launch(e.executor, "layer_norm_backward", driver.Grid{X: int(a.x.rows)}, heldThreads(g.Len()), a)
	}
}

// AddBias implements engine.Engine.
func (e *rowOps) AddBias(y engine.Tensor, b engine.Table) {
	a := unaryArgs{mat(y), b.(*table).w}
	a.x.check("AddBias", 1, y.Cols())
	chunked(e.executor, "add_bias", a.y.rows, a.y.cols, a)
}

// GELUForward implements engine.Engine.
func (e *rowOps) GELUForward(y, x engine.Tensor) {
	a := unaryArgs{mat(y), mat(x)}
	a.y.check("GELUForward", x.Rows(), x.Cols())
	chunked(e.executor, "gelu", a.y.rows, a.y.cols, a)
}

// GELUBackward implements engine.Engine.
func (e *rowOps) GELUBackward(dx, dy, x engine.Tensor) {
	a := geluBackwardArgs{mat(dx), mat(dy), mat(x)}
	a.dx.check("GELUBackward", x.Rows(), x.Cols())
	a.dy.check("GELUBackward", x.Rows(), x.Cols())
	chunked(e.executor, "gelu_backward", a.x.rows, a.x.cols, a)
}
