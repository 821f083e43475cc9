//go:build gpu && cgo

package cuda

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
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
	check.Norm("LayerNormForward", x, r, g, 1, y, c, delta)
	check.Shape("LayerNormForward", "b", b, 1, x.Cols())
	if a.x.rows > 0 {
		launch(e.executor, "layer_norm_forward", driver.Grid{X: int(a.x.rows)}, heldThreads(g.Len()), a)
	}
}

// LayerNormBackward implements engine.Engine.
func (e *rowOps) LayerNormBackward(ds, dy, c, r engine.Tensor, g engine.NormWeight) {
	a := normBackwardArgs{dx: mat(ds), dy: mat(dy), x: mat(c), r: mat(r), normWeight: g.(*normWeight).w}
	check.Norm("LayerNormBackward", c, r, g, 1, ds, dy)
	if a.x.rows > 0 {
		launch(e.executor, "layer_norm_backward", driver.Grid{X: int(a.x.rows)}, heldThreads(g.Len()), a)
	}
}

// AddBias implements engine.Engine.
func (e *rowOps) AddBias(y engine.Tensor, b engine.Table) {
	a := unaryArgs{mat(y), b.(*table).w}
	check.Shape("AddBias", "b", b, 1, y.Cols())
	chunked(e.executor, "add_bias", a.y.rows, a.y.cols, a)
}

// GELUForward implements engine.Engine.
func (e *rowOps) GELUForward(y, x engine.Tensor) {
	a := unaryArgs{mat(y), mat(x)}
	check.Same("GELUForward", x, y)
	chunked(e.executor, "gelu", a.y.rows, a.y.cols, a)
}

// GELUBackward implements engine.Engine.
func (e *rowOps) GELUBackward(dx, dy, x engine.Tensor) {
	a := geluBackwardArgs{mat(dx), mat(dy), mat(x)}
	check.Same("GELUBackward", x, dx, dy)
	chunked(e.executor, "gelu_backward", a.x.rows, a.x.cols, a)
}
