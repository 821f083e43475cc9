//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
import "C"

import (
	"unsafe"

	"github.com/dptune/dpt/model/engine"
)

// dtype is an element type.
type dtype int

const (
	f32  dtype = C.DPT_F32
	bf16 dtype = C.DPT_BF16
)

func (d dtype) size() int {
	if d == bf16 {
		return 2
	}
	return 4
}

// tensor is a matrix with element (i, j) at index i*ld + j of p. It is contiguous unless it is a
// view.
type tensor struct {
	rows, cols, ld int
	dt             dtype
	p              unsafe.Pointer
}

func (t *tensor) Rows() int { return t.rows }
func (t *tensor) Cols() int { return t.cols }

// at is the address of element (i, j).
func (t *tensor) at(i, j int) unsafe.Pointer { return unsafe.Add(t.p, (i*t.ld+j)*t.dt.size()) }

// slice returns a view of rows [from, to).
func (t *tensor) slice(from, to int) tensor {
	return tensor{rows: to - from, cols: t.cols, ld: t.ld, dt: t.dt, p: t.at(from, 0)}
}

func (t *tensor) mat() C.dpt_mat { return C.dpt_mat{p: t.p, ld: C.long(t.ld), dt: C.int(t.dt)} }

func mat(t engine.Tensor) *tensor { return t.(*tensor) }

// operand returns t as a kernel's argument.
func operand(t engine.Tensor) C.dpt_mat { return mat(t).mat() }

// wideOperand is like operand for a tensor that must be wide.
func wideOperand(t engine.Tensor) C.dpt_mat {
	checkWide(t)
	return operand(t)
}

func checkWide(t engine.Tensor) {
	if mat(t).dt != f32 {
		panic("cpu: got a narrow tensor, want a wide one")
	}
}
