package portable

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/stack"
)

const chunkElems = 1 << 16

// workspace is a bump allocator that retains its chunks, so a repeated step does not allocate. Each
// new chunk adds at least 25% to the capacity.
type workspace[F Float] struct {
	chunks  [][]F
	chunk   int // chunk in use
	used    int // elements allocated from that chunk
	mats    stack.Stack[matrix[F]]
	masks   stack.Stack[mask]
	indexes stack.Stack[index]
	segs    stack.Stack[segments]
	marks   []mark
}

type mark struct{ chunk, used, mats, masks, indexes, segs int }

// NewWorkspace returns an empty workspace.
func (e *Engine[F]) NewWorkspace() engine.Workspace { return &workspace[F]{} }

func (w *workspace[F]) Tensor(_ engine.Precision, rows, cols int) engine.Tensor {
	if rows < 0 || cols < 0 {
		panic(fmt.Sprintf("portable: tensor %d×%d", rows, cols))
	}
	m := w.mats.Next()
	ld := padded(cols)
	*m = matrix[F]{rows: rows, cols: cols, ld: ld, data: w.take(rows * ld)}
	return m
}

// take allocates n aligned elements.
func (w *workspace[F]) take(n int) []F {
	size := (n + 15) &^ 15
	for w.chunk < len(w.chunks) && w.used+size > len(w.chunks[w.chunk]) {
		w.chunk++
		w.used = 0
	}

	if w.chunk == len(w.chunks) {
		all := 0
		for _, c := range w.chunks {
			all += len(c)
		}
		w.chunks = append(w.chunks, aligned[F](max(size, all/4, chunkElems)))
	}

	s := w.chunks[w.chunk][w.used : w.used+n : w.used+n]
	w.used += size
	return s
}

func (w *workspace[F]) View(t engine.Tensor, row, rows, col, cols int) engine.Tensor {
	src := mat[F](t)
	if row < 0 || rows < 0 || row+rows > src.rows || col < 0 || cols < 0 || col+cols > src.cols {
		panic(fmt.Sprintf("portable: view of rows %d+%d and columns %d+%d in %d×%d",
			row, rows, col, cols, src.rows, src.cols))
	}
	m := w.mats.Next()
	*m = matrix[F]{rows: rows, cols: cols, ld: src.ld}
	if rows > 0 {
		m.data = src.data[row*src.ld+col : (row+rows-1)*src.ld+col+cols]
	}
	return m
}

// mask is a bit matrix with word-aligned rows.
type mask struct {
	rows, cols int
	words      []uint64
}

func (m *mask) Rows() int { return m.rows }
func (m *mask) Cols() int { return m.cols }

func (m *mask) row(i int) []uint64 {
	n := (m.cols + 63) / 64
	return m.words[i*n : (i+1)*n]
}

// check panics unless m is rows × cols.
func (m *mask) check(op string, rows, cols int) {
	if m.rows != rows || m.cols != cols {
		panic(fmt.Sprintf("portable: %s: mask is %d×%d, want %d×%d", op, m.rows, m.cols, rows, cols))
	}
}

func (w *workspace[F]) Mask(rows, cols int) engine.Mask {
	m := w.masks.Next()
	n := rows * ((cols + 63) / 64)
	*m = mask{rows: rows, cols: cols, words: slices.Grow(m.words[:0], n)[:n]}
	return m
}

// index is a vector of int32.
type index struct{ ids []int32 }

func (x *index) Len() int { return len(x.ids) }

func (w *workspace[F]) Index(ids []int32) engine.Index {
	x := w.indexes.Next()
	x.ids = append(x.ids[:0], ids...)
	return x
}

// segments keeps a copy of its spec.
type segments struct {
	spec engine.SegmentSpec
	work int // cost estimate: Σ queries × keys
	qEnd int // minimum row count of the query tensor
	kEnd int
}

func (s *segments) Len() int { return len(s.spec.Q) }

func (w *workspace[F]) Segments(spec engine.SegmentSpec) engine.Segments {
	spec.Check()
	s := w.segs.Next()
	s.spec.Q = append(s.spec.Q[:0], spec.Q...)
	s.spec.KV = append(s.spec.KV[:0], spec.KV...)
	s.spec.Offset = s.spec.Offset[:0]
	s.spec.Causal = spec.Causal
	s.work = 0
	s.qEnd = 0
	s.kEnd = 0

	for i, q := range spec.Q {
		kv := spec.KV[i]
		off := spec.OffsetOf(i)
		s.spec.Offset = append(s.spec.Offset, off)
		s.work += q.Len * kv.Len
		s.qEnd = max(s.qEnd, q.Start+q.Len)
		s.kEnd = max(s.kEnd, kv.Start+kv.Len)
	}

	return s
}

func (w *workspace[F]) Mark() int {
	w.marks = append(w.marks, mark{w.chunk, w.used, w.mats.Used, w.masks.Used, w.indexes.Used, w.segs.Used})
	return len(w.marks) - 1
}

func (w *workspace[F]) Release(m int) {
	at := w.marks[m]
	w.marks = w.marks[:m]
	w.chunk = at.chunk
	w.used = at.used
	w.mats.Used = at.mats
	w.masks.Used = at.masks
	w.indexes.Used = at.indexes
	w.segs.Used = at.segs
}

func (w *workspace[F]) Reset() {
	w.chunk = 0
	w.used = 0
	w.marks = w.marks[:0]
	w.mats.Used = 0
	w.masks.Used = 0
	w.indexes.Used = 0
	w.segs.Used = 0
}
