//go:build gpu && cgo

package cuda

import "github.com/dptune/dpt/model/engine"

// LinearWeightGradient: dw [out,in] += dyᵀ·x for dy [n,out] and x [n,in]. Rows are summed in
// order.
func (e *Engine) LinearWeightGradient(dw, dy, x engine.Tensor) {
	dwm, dym, xm := mat(dw), mat(dy), mat(x)
	dwm.check("LinearWeightGradient", int(dym.cols), int(xm.cols))
	xm.check("LinearWeightGradient", int(dym.rows), int(xm.cols))
	e.multiply(matmul{
		c:           dwm,
		a:           dym,
		b:           xm,
		rows:        dwm.rows,
		cols:        dwm.cols,
		depth:       dym.rows,
		aTransposed: 1,
		bTransposed: 1,
		accumulate:  1,
	}, 1)
}
