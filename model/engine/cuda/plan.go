//go:build gpu && cgo

package cuda

import (
	"fmt"

	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

// shape identifies a matmul from [n,depth] to [n,cols] for any n.
type shape struct {
	cols, depth int
	transposed  bool // the weight is [cols,depth], else [depth,cols]
	bf16        bool // the result is bfloat16
}

func shapeOf(w matrix, transposed, bf16 bool) shape {
	if transposed {
		return shape{int(w.rows), int(w.cols), true, bf16}
	}
	return shape{int(w.cols), int(w.rows), false, bf16}
}

// alignedRows reports whether the rows of dense operands are aligned to 16 bytes.
func (s shape) alignedRows() bool { return s.cols%8 == 0 && s.depth%8 == 0 }

// String names the op, for messages.
func (s shape) String() string {
	op := "LinearBackward"
	if s.transposed {
		op = "LinearForward"
	}
	return fmt.Sprintf("%s from %d to %d columns", op, s.depth, s.cols)
}

// matmulPlan is a batch-invariant way to compute a shape: a pinned cuBLASLt algorithm or the native
// kernels.
type matmulPlan struct {
	shape
	native    bool
	algorithm driver.LtAlgorithm
	// These fields bound the rows per launch to the tested range. Other inputs are padded or split.
	minRows, maxRows int
	extensible       bool // a larger trial may raise maxRows
	// small is a bitwise identical algorithm with better occupancy for up to smallRows rows.
	small     driver.LtAlgorithm
	smallRows int
	digest    uint64 // fingerprint of the results
}

// run launches a matmul according to a plan.
func (e *planner) run(m *matmulPlan, y, x, w matrix, accumulate bool) error {
	if m.native {
		p := matmul{c: y, a: x, b: w, rows: y.rows, cols: y.cols, depth: x.cols}
		if !m.transposed {
			p.bTransposed = 1
		}
		if accumulate {
			p.accumulate = 1
		}
		e.multiply(p, 1)
		return nil
	}

	for row := 0; row < int(y.rows); row += m.maxRows {
		n := min(int(y.rows)-row, m.maxRows)
		if err := e.launchLt(m, y.span(row, n), x.span(row, n), w, accumulate); err != nil {
			return err
		}
	}

	return nil
}

// launchLt multiplies with cuBLASLt. Operands with the wrong dtype, too few rows or unaligned rows
// are copied through scratch memory.
func (e *planner) launchLt(m *matmulPlan, y, x, w matrix, accumulate bool) error {
	rows := max(y.rows, int32(m.minRows))
	algorithm := &m.algorithm
	if int(y.rows) <= m.smallRows {
		rows = y.rows
		algorithm = &m.small
	}
	from := matrix{rows: rows, cols: x.cols, ld: x.cols, bf16: w.bf16}
	to := matrix{rows: rows, cols: y.cols, ld: y.cols, bf16: y.bf16}
	copyX := rows > y.rows || x.bf16 != w.bf16 || !x.aligned()
	copyY := rows > y.rows || !y.aligned()

	size := 0
	if copyX {
		size = (from.bytes() + alignment - 1) &^ (alignment - 1)
	}
	if copyY {
		size += to.bytes()
	}

	var memory driver.Pointer
	if size > 0 {
		var err error
		memory, err = e.reserve(&e.scratch, size)
		if err != nil {
			return fmt.Errorf("allocate matmul operands: %w", err)
		}
	}

	n := int(y.rows)
	if copyY {
		to.p = memory + driver.Pointer(size-to.bytes())
		if accumulate {
			e.copyMatrix(to.span(0, n), y)
		}
	} else {
		to = y
	}

	if copyX {
		from.p = memory
		e.copyMatrix(from.span(0, n), x)
	} else {
		from = x
	}

	err := e.lt.Multiply(driver.LtMatmul{
		Rows:       int(rows),
		Cols:       m.cols,
		Depth:      m.depth,
		YLd:        int(to.ld),
		XLd:        int(from.ld),
		WLd:        int(w.ld),
		Transposed: m.transposed,
		BF16:       w.bf16 == 1,
		YBF16:      y.bf16 == 1,
		Accumulate: accumulate,
	}, algorithm, to.p, from.p, w.p)
	if err == nil && copyY {
		e.copyMatrix(y, to.span(0, n))
	}

	return err
}

// aligned reports whether each row begins at a multiple of 16 bytes.
func (m matrix) aligned() bool { return m.p%16 == 0 && int(m.ld)*m.size()%16 == 0 }

// bytes returns the size of a contiguous copy of m.
func (m matrix) bytes() int { return int(m.rows) * int(m.cols) * m.size() }
