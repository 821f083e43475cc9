//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
import "C"

import (
	"fmt"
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

// check panics unless t is rows × cols.
func check(op, name string, t *tensor, rows, cols int) {
	if t.rows != rows || t.cols != cols {
		panic(fmt.Sprintf("cpu: %s: %s is %d×%d, want %d×%d", op, name, t.rows, t.cols, rows, cols))
	}
}

// checkWide panics unless t is a wide rows × cols tensor.
func checkWide(op, name string, t *tensor, rows, cols int) {
	check(op, name, t, rows, cols)
	if t.dt != f32 {
		panic(fmt.Sprintf("cpu: %s: %s is narrow, want a wide tensor", op, name))
	}
}
