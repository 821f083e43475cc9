//go:build gpu && cgo

package cuda

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// matrix is a kernel's view of a tensor: the struct Matrix of kernels/common.cuh. ld counts
// elements, which are float32, or bfloat16 where bf16 is 1.
type matrix struct {
	p                    driver.Pointer
	rows, cols, ld, bf16 int32
}

// tensor implements engine.Tensor.
type tensor struct{ matrix }

func (t *tensor) Rows() int { return int(t.rows) }
func (t *tensor) Cols() int { return int(t.cols) }

// size is the number of bytes of an element.
func (m matrix) size() int {
	if m.bf16 == 1 {
		return 2
	}
	return 4
}

// at is the address of the element in row i and column j.
func (m matrix) at(i, j int) driver.Pointer {
	return m.p + driver.Pointer((i*int(m.ld)+j)*m.size())
}

// sub returns a view of m.
func (m matrix) sub(row, rows, col, cols int) matrix {
	return matrix{p: m.at(row, col), rows: int32(rows), cols: int32(cols), ld: m.ld, bf16: m.bf16}
}

// span returns a view of n rows starting at row.
func (m matrix) span(row, n int) matrix { return m.sub(row, n, 0, int(m.cols)) }

// dense reports whether m is contiguous.
func (m matrix) dense() bool { return m.ld == m.cols || m.rows <= 1 }

// mat returns the matrix of a tensor of this engine.
func mat(t engine.Tensor) matrix { return t.(*tensor).matrix }

// optional is mat, with the empty matrix for a nil tensor.
func optional(t engine.Tensor) matrix {
	if t == nil {
		return matrix{}
	}
	return mat(t)
}

// mask is a bit matrix with a row stride of ld 32-bit words.
type mask struct {
	rows, cols, ld int
	p              driver.Pointer
}

func (m *mask) Rows() int { return m.rows }
func (m *mask) Cols() int { return m.cols }

// index is an int32 vector with host and device copies.
type index struct {
	ids []int32
	p   driver.Pointer

	// These fields hold the device copy of the IDs' tokenGrouping, for EmbedBackward.
	order, groups driver.Pointer
	groupCount    int
}

func (x *index) Len() int { return len(x.ids) }

// segment is a segment as the kernels read it: the struct Segment of kernels/common.cuh. Query row
// i of it is row q+i of its tensor and stands at position offset+i; key row j is row k+j.
type segment struct{ q, nq, k, nk, offset int32 }

// segments is a SegmentSpec with host and device copies.
type segments struct {
	check.Segments
	all []segment
	p   driver.Pointer
}
