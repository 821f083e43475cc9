//go:build gpu && cgo

package cuda

import (
	"fmt"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
	"github.com/dptune/dpt/model/engine/internal/pool"
)

const (
	alignment  = 256
	chunkBytes = 1 << 20
)

// workspace is a bump allocator for device memory. Several chunks are replaced after a Reset by one
// that exceeds the peak usage, so a repeated step does not allocate.
//
// After an allocation fails, ops are no-ops until the next download returns the error.
type workspace struct {
	pool.Marks
	e       *executor
	chunks  []block
	chunk   int // chunk in use
	used    int // bytes allocated from that chunk
	live    int // total bytes allocated
	peak    int // maximum of live
	tensors pool.Stack[tensor]
	masks   pool.Stack[mask]
	indexes pool.Stack[index]
	segs    pool.Stack[segments]

	// Index reuses these host buffers.
	grouping tokenGrouping
	upload   []int32
}

// NewWorkspace returns an empty workspace, whose memory is freed by Close.
func (e *executor) NewWorkspace() engine.Workspace {
	w := &workspace{e: e}
	w.Track(&w.chunk, &w.used, &w.live, &w.tensors.Used, &w.masks.Used, &w.indexes.Used, &w.segs.Used)
	e.workspaces = append(e.workspaces, w)
	return w
}

func (w *workspace) Tensor(p engine.Precision, rows, cols int) engine.Tensor {
	if rows < 0 || cols < 0 {
		panic(fmt.Sprintf("cuda: tensor %d×%d", rows, cols))
	}
	m := matrix{rows: int32(rows), cols: int32(cols), ld: int32(cols)}
	if p == engine.Narrow && w.e.bf16 {
		m.bf16 = 1
	}
	m.p = w.take(rows * cols * m.size())
	t := w.tensors.Next()
	*t = tensor{m}
	return t
}

// take allocates n aligned bytes. A failure is reported by the next Download.
func (w *workspace) take(n int) driver.Pointer {
	size := (max(n, 1) + alignment - 1) &^ (alignment - 1)
	for w.chunk < len(w.chunks) && w.used+size > w.chunks[w.chunk].size {
		w.chunk++
		w.used = 0
	}

	if w.chunk == len(w.chunks) {
		if w.e.dev.Err() != nil { // No op will use the memory.
			return 0
		}

		// Leave headroom for a slightly larger step, unless there is no room for it.
		expected := w.peak - w.live + w.peak/8
		if err := w.grow(max(size, expected, chunkBytes)); err != nil {
			err = w.grow(size)
			if err != nil {
				w.e.dev.Fail(fmt.Errorf("memory for tensors: %w", err))
				return 0
			}
		}
	}

	p := w.chunks[w.chunk].p + driver.Pointer(w.used)
	w.used += size
	w.live += size
	w.peak = max(w.peak, w.live)
	return p
}

// grow adds a chunk.
func (w *workspace) grow(size int) error {
	p, err := w.e.alloc(size)
	if err != nil {
		return err
	}
	w.chunks = append(w.chunks, block{p, size})
	return nil
}

func (w *workspace) View(t engine.Tensor, row, rows, col, cols int) engine.Tensor {
	check.View(t, row, rows, col, cols)
	src := mat(t)
	v := w.tensors.Next()
	*v = tensor{src.sub(row, rows, col, cols)}
	return v
}

func (w *workspace) Mask(rows, cols int) engine.Mask {
	m := w.masks.Next()
	ld := (cols + 31) / 32
	*m = mask{rows: rows, cols: cols, ld: ld, p: w.take(rows * ld * 4)}
	return m
}

func (w *workspace) Index(ids []int32) engine.Index {
	x := w.indexes.Next()
	w.grouping.build(ids)

	// One upload holds the IDs and their grouping.
	w.upload = w.grouping.appendTo(append(w.upload[:0], ids...))
	p := w.take(4 * len(w.upload))
	if len(w.upload) > 0 {
		w.e.dev.Upload(p, unsafe.Pointer(&w.upload[0]), 4*len(w.upload))
	}

	order := p + driver.Pointer(4*len(ids))
	*x = index{
		ids:        append(x.ids[:0], ids...),
		p:          p,
		order:      order,
		groups:     order + driver.Pointer(4*len(w.grouping.order)),
		groupCount: len(w.grouping.groups),
	}

	return x
}

func (w *workspace) Segments(spec engine.SegmentSpec) engine.Segments {
	s := w.segs.Next()
	*s = segments{Segments: check.NewSegments(spec), all: s.all[:0]}

	for i, q := range spec.Q {
		kv := spec.KV[i]
		off := spec.OffsetOf(i)
		s.all = append(s.all, segment{int32(q.Start), int32(q.Len), int32(kv.Start), int32(kv.Len), int32(off)})
	}

	size := len(s.all) * int(unsafe.Sizeof(segment{}))
	s.p = w.take(size)
	if size > 0 {
		w.e.dev.Upload(s.p, unsafe.Pointer(&s.all[0]), size)
	}
	return s
}

func (w *workspace) Reset() {
	if len(w.chunks) > 1 {
		w.freeChunks()
	}
	w.Marks.Reset()
}

func (w *workspace) freeChunks() {
	for _, c := range w.chunks {
		w.e.free(c.p)
	}
	w.chunks = w.chunks[:0]
}

// Trim implements engine.Accelerator.
func (e *executor) Trim() {
	for _, w := range e.workspaces {
		if w.live == 0 {
			w.freeChunks()
			w.peak = 0
		}
	}
	for _, b := range []*block{&e.staging, &e.scratch} {
		e.free(b.p)
		*b = block{}
	}
}
