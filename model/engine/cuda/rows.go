//go:build gpu && cgo

package cuda

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
	"github.com/dptune/dpt/model/engine/internal/choices"
)

// rowOps implements norms, activations and losses.
type rowOps struct {
	*executor
	best       []uint64 // Argmax's candidates
	choices    []int32  // Choose's operands
	candidates []choices.Candidate
}

const (
	chunkCols    = 8 // consecutive elements per vector load
	chunkThreads = 128
	heldCols     = 16 // maximum columns per thread: HELD chunks
	maxNormCols  = heldCols * 512
)

// chunked launches a kernel that has a thread for each chunk of rows × cols elements.
func chunked[A any](e *executor, kernel string, rows, cols int32, args A) {
	if n := int(rows) * blocks(int(cols), chunkCols); n > 0 && cols > 0 {
		launch(e, kernel, driver.Grid{X: blocks(n, chunkThreads)}, chunkThreads, args)
	}
}

// heldThreads returns the block size for a row of cols columns. It affects the summation order, so
// it must depend only on cols.
func heldThreads(cols int) int { return 32 * blocks(cols, 32*heldCols) }

type normArgs struct {
	y, r, x, normWeight matrix
	eps                 float32
}

// NormForward implements engine.Engine.
func (e *rowOps) NormForward(y, r, x engine.Tensor, g engine.NormWeight, eps float64) {
	a := normArgs{mat(y), mat(r), mat(x), g.(*normWeight).w, float32(eps)}
	check.Norm("NormForward", x, r, g, r.Cols(), y)
	if a.x.rows > 0 {
		launch(e.executor, "norm_forward", driver.Grid{X: x.Rows(), Y: r.Cols()}, heldThreads(g.Len()), a)
	}
}

type addNormArgs struct {
	sum, y, r, x, delta, normWeight matrix
	eps                             float32
}

// AddNormForward implements engine.Engine.
func (e *rowOps) AddNormForward(sum, y, r, x, delta engine.Tensor, g engine.NormWeight, eps float64) {
	a := addNormArgs{mat(sum), mat(y), mat(r), mat(x), mat(delta), g.(*normWeight).w, float32(eps)}
	check.Norm("AddNormForward", x, r, g, 1, y, sum, delta)
	if a.x.rows > 0 {
		launch(e.executor, "add_norm_forward", driver.Grid{X: int(a.x.rows)}, heldThreads(g.Len()), a)
	}
}

type normBackwardArgs struct{ dx, dy, x, r, normWeight, rounded matrix }

// NormBackward implements engine.Engine.
func (e *rowOps) NormBackward(dx, dy, x, r engine.Tensor, g engine.NormWeight) {
	e.normBackward(dx, dy, x, r, g, matrix{})
}

// normBackward is NormBackward, and also writes dx to rounded unless that is empty.
func (e *rowOps) normBackward(dx, dy, x, r engine.Tensor, g engine.NormWeight, rounded matrix) {
	a := normBackwardArgs{mat(dx), mat(dy), mat(x), mat(r), g.(*normWeight).w, rounded}
	check.Norm("NormBackward", x, r, g, r.Cols(), dx, dy)
	if a.x.rows > 0 {
		launch(e.executor, "norm_backward", driver.Grid{X: x.Rows(), Y: r.Cols()}, heldThreads(g.Len()), a)
	}
}

// reluArgs is used in both directions. bytes is the mask's row stride; each chunk uses one byte.
type reluArgs struct {
	y, x     matrix
	positive driver.Pointer
	bytes    int32
}

// ReLUForward implements engine.Engine.
func (e *rowOps) ReLUForward(y, x engine.Tensor, positive engine.Mask) {
	a := reluArgs{y: mat(y), x: mat(x)}
	check.Same("ReLUForward", x, y)
	if positive != nil {
		m := positive.(*mask)
		check.Same("ReLUForward", x, positive)
		a.positive = m.p
		a.bytes = int32(4 * m.ld)
	}
	chunked(e.executor, "relu", a.x.rows, a.x.cols, a)
}

// ReLUBackward implements engine.Engine.
func (e *rowOps) ReLUBackward(dx, dy engine.Tensor, positive engine.Mask) {
	m := positive.(*mask)
	a := reluArgs{mat(dx), mat(dy), m.p, int32(4 * m.ld)}
	check.Same("ReLUBackward", dy, dx, positive)
	chunked(e.executor, "relu_backward", a.x.rows, a.x.cols, a)
}

// GatedGELUForward implements engine.Engine.
func (e *rowOps) GatedGELUForward(y, x engine.Tensor) { e.gated("gated_gelu", y, x) }

// GatedGELUBackward implements engine.Engine.
func (e *rowOps) GatedGELUBackward(dx, dy, x engine.Tensor) {
	e.gatedBackward("gated_gelu_backward", dx, dy, x)
}

// GatedSiLUForward implements engine.Engine.
func (e *rowOps) GatedSiLUForward(y, x engine.Tensor) { e.gated("gated_silu", y, x) }

// GatedSiLUBackward implements engine.Engine.
func (e *rowOps) GatedSiLUBackward(dx, dy, x engine.Tensor) {
	e.gatedBackward("gated_silu_backward", dx, dy, x)
}

type gatedArgs struct{ y, gate, up matrix }

func (e *rowOps) gated(kernel string, y, x engine.Tensor) {
	ym := mat(y)
	check.Gated(kernel, y, x)
	gate, up := mat(x).halves()
	chunked(e.executor, kernel, ym.rows, ym.cols, gatedArgs{ym, gate, up})
}

type gatedBackwardArgs struct{ dgate, dup, dy, gate, up matrix }

func (e *rowOps) gatedBackward(kernel string, dx, dy, x engine.Tensor) {
	dym := mat(dy)
	check.Gated(kernel, dy, x, dx)
	dgate, dup := mat(dx).halves()
	gate, up := mat(x).halves()
	chunked(e.executor, kernel, dym.rows, dym.cols, gatedBackwardArgs{dgate, dup, dym, gate, up})
}

// halves returns the left and the right half of m's columns.
func (m matrix) halves() (left, right matrix) {
	left = m
	left.cols /= 2
	right = left
	right.p = m.at(0, int(left.cols))
	return left, right
}

type rotateArgs struct {
	x, rotations matrix
	sign         float32
}

// Rotate implements engine.Engine.
func (e *rowOps) Rotate(x, rotations engine.Tensor, inverse bool) {
	a := rotateArgs{mat(x), mat(rotations), 1}
	d := rotations.Cols()
	check.Shape("Rotate", "x", x, rotations.Rows(), x.Cols()/d*d)
	if inverse {
		a.sign = -1
	}
	chunked(e.executor, "rotate", a.x.rows*int32(x.Cols()/d), int32(d/2), a)
}
