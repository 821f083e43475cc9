//go:build gpu && cgo

package cuda

import (
	"fmt"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
	"github.com/dptune/dpt/model/engine/internal/stack"
)

const (
	alignment  = 256
	chunkBytes = 1 << 20
)

// workspace is a bump allocator for device memory. Reset merges its chunks into one that exceeds
// the peak usage, so a repeated step does not allocate.
//
// After an allocation fails, ops are no-ops until Download or Argmax returns the error. Every
// workspace then frees its memory at its next Reset, so that a smaller step can succeed.
type workspace struct {
	stack.Marks
	e       *executor
	chunks  []block
	chunk   int // chunk in use
	used    int // bytes allocated from that chunk
	live    int // total bytes allocated
	peak    int // maximum of live
	seen    int // executor.allocFailures at the latest Reset
	tensors stack.Stack[tensor]
	masks   stack.Stack[mask]
	indexes stack.Stack[index]
	segs    stack.Stack[segments]

	// Index reuses these host buffers.
	grouping tokenGrouping
	upload   []int32
}

// NewWorkspace returns an empty workspace, whose memory is freed by Close.
func (e *executor) NewWorkspace() engine.Workspace {
	w := &workspace{e: e}
	w.Track(&w.chunk, &w.used, &w.live, &w.tensors.Used, &w.masks.Used, &w.indexes.Used, &w.segs.Used)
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
		all := 0
		for _, c := range w.chunks {
			all += c.size
		}

		if err := w.grow(max(size, all/4, chunkBytes)); err != nil {
			err = w.grow(size)
			if err != nil {
				w.e.dev.Fail(fmt.Errorf("memory for tensors: %w", err))
				w.e.allocFailures++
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
	short := w.seen != w.e.allocFailures
	if short || len(w.chunks) > 1 {
		for _, c := range w.chunks {
			w.e.free(c.p)
		}
		w.chunks = w.chunks[:0]
	}

	switch {
	case short:
		w.seen = w.e.allocFailures
		w.peak = 0
	case len(w.chunks) == 0 && w.peak > 0:
		// Leave headroom for a slightly larger step. If this fails, take allocates on demand.
		_ = w.grow(w.peak + w.peak/8)
	}

	w.Marks.Reset()
}
