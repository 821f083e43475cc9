//go:build onednn && cgo && unix && (amd64 || arm64)

package cpu

// #include "onednn.h"
//
// static void dpt_transpose_run(const dpt_kernels *k, const dpt_layout *from, const void *src,
//		long i0, long j0, long rows, const dpt_layout *to, void *dst, long at) {
//	k->transpose_packed(from, src, i0, j0, rows, to, dst, at);
// }
import "C"

import (
	"errors"
	"fmt"
	"unsafe"
)

const (
	wholeElems = 1 << 23 // largest weight that is not split
	partElems  = 1 << 22
)

// newPacked allocates an uninitialized weight.
func (e *oneDNN) newPacked(k, n int) (*packed, error) {
	p := &packed{k: k, n: n, width: n}
	if k*n > wholeElems {
		p.width = min(n, max(64, partElems/k&^63))
	}
	for i := range p.count() {
		pr, err := e.partMatmul(p, i, f32)
		if err != nil {
			return nil, err
		}
		m := e.memory.hold(pr.size())
		if m == nil {
			return nil, fmt.Errorf("no memory for %d×%d weights", k, n)
		}
		part, err := e.packedAt(pr, m)
		if err != nil {
			return nil, err
		}
		p.handles, p.memories = append(p.handles, unsafe.Pointer(part)), append(p.memories, m)
	}
	return p, nil
}

// packedAt makes the library's handle for weights at m.
func (e *oneDNN) packedAt(p *matmul, m unsafe.Pointer) (*C.dpt_packed, error) {
	var h *C.dpt_packed
	if err := call(func() bool {
		h = C.dpt_packed_at(p.gemms[base], m)
		return h != nil
	}); err != nil {
		return nil, err
	}
	e.packed = append(e.packed, h)
	return h, nil
}

// Panels of a lazy transpose should be wide enough for an efficient matmul and small enough to stay
// in cache. Only a 64-column panel may exceed maxPanel.
const (
	panelMin   = 128
	panelElems = 3 << 17
	minPanels  = 6        // per weight, for parallelism on small batches
	maxPanel   = 12 << 20 // bytes
)

// transposed returns a lazy transpose of source, or nil if oneDNN's layout is opaque.
func (e *oneDNN) transposed(source *packed) (*packed, error) {
	p := &packed{k: source.n, n: source.k, source: source}
	p.width = min(p.n, max(panelMin, min(panelElems/p.k, p.n/minPanels)&^63))
	for p.width > 64 && p.k*p.width*e.operand.size() > maxPanel {
		p.width -= 64
	}
	for i := range source.count() {
		if pr, err := e.partMatmul(source, i, f32); err != nil || pr.layout == nil {
			return nil, err
		}
	}
	for _, i := range [2]int{0, p.count() - 1} {
		pr, err := e.partMatmul(p, i, f32)
		if err != nil || pr.layout == nil {
			return nil, err
		}
	}
	return p, nil
}

// newHandles makes handles for each worker's panels.
func (e *oneDNN) newHandles(p *matmul) error {
	for len(p.panels) < e.pool.Workers() {
		h, err := e.packedAt(p, nil)
		if err != nil {
			return err
		}
		p.panels = append(p.panels, h)
	}
	return nil
}

// count is the number of parts.
func (p *packed) count() int { return (p.n + p.width - 1) / p.width }

// cols is part i's first column and width.
func (p *packed) cols(i int) (first, width int) {
	return i * p.width, min(p.width, p.n-i*p.width)
}

// partMatmul returns the primitive for part i of p with output type dst.
func (e *oneDNN) partMatmul(p *packed, i int, dst dtype) (*matmul, error) {
	_, n := p.cols(i)
	return e.matmul(matmulKey{p.k, n, e.operand, dst})
}

// layout returns the layout of part i of p, or nil if it is opaque.
func (e *oneDNN) layout(p *packed, i int) (*C.dpt_layout, error) {
	pr, err := e.partMatmul(p, i, f32)
	if err != nil {
		return nil, err
	}
	return pr.layout, nil
}

// transposeInto packs part i of the lazy transpose p into memory, in the layout of pr.
func (e *oneDNN) transposeInto(memory unsafe.Pointer, p *packed, i int, pr *matmul) {
	to := pr.layout
	first, _ := p.cols(i)
	if to.kpad != to.k || to.n%to.nb != 0 {
		clear(unsafe.Slice((*byte)(memory), pr.size()))
	}
	for j := range p.source.count() {
		at, rows := p.source.cols(j)
		from := e.matmuls[matmulKey{p.source.k, rows, e.operand, f32}].layout
		C.dpt_transpose_run(e.kernels, from, p.source.memories[j], C.long(first), 0, C.long(rows), to, memory,
			C.long(at))
	}
}

// pack packs w [out, in].
func (e *oneDNN) pack(w []float32, out, in int) (*linear, error) {
	forward, err := e.newPacked(in, out)
	if err != nil {
		return nil, fmt.Errorf("linear: %w", err)
	}
	backward, err := e.transposed(forward)
	if err != nil {
		return nil, fmt.Errorf("linear: %w", err)
	}
	if backward == nil {
		if backward, err = e.newPacked(out, in); err != nil {
			return nil, fmt.Errorf("linear: %w", err)
		}
	}
	l := &linear{out: out, in: in, forward: []*packed{forward}, backward: []*packed{backward}}
	return l, e.fill(l, w)
}

// fillTask packs w [·, in] in parallel. A piece is a column range if the layout is known, and a
// whole part otherwise.
type fillTask struct {
	e      *oneDNN
	w      []float32
	in     int
	pieces []piece
	errs   []error // per piece
}

// piece is columns [first, last) of the part that starts at column `at` of a weight.
type piece struct {
	to              *packed
	part            int
	at, first, last int
	backward        bool
}

// pieceCols is a multiple of every layout's blocks.
const pieceCols = 192

// fill packs w [out, in] into l.
func (e *oneDNN) fill(l *linear, w []float32) error {
	t := &fillTask{e: e, w: w, in: l.in}
	for i, p := range [2]*packed{l.forward[0], l.backward[0]} {
		if p.source != nil {
			continue
		}
		for j := range p.count() {
			at, n := p.cols(j)
			layout, err := e.layout(p, j)
			if err != nil {
				return err
			}
			step := n
			if i == 0 && layout != nil && pieceCols%int(layout.nb) == 0 {
				step = pieceCols
			}
			for first := 0; first < n; first += step {
				t.pieces = append(t.pieces, piece{p, j, at, first, min(n, first+step), i == 1})
			}
		}
	}
	t.errs = make([]error, len(t.pieces))
	e.run(len(t.pieces), 2*len(w), t)
	return errors.Join(t.errs...)
}

func (t *fillTask) Do(i, worker int) {
	p := t.pieces[i]
	layout, err := t.e.layout(p.to, p.part)
	if !p.backward && layout != nil {
		C.dpt_pack_run(t.e.kernels, layout, p.to.memories[p.part], (*C.float)(unsafe.Pointer(&t.w[p.at*t.in])),
			C.long(t.in), C.long(p.first), C.long(p.last))
		return
	}
	from, rs, cs := p.at*t.in, 1, t.in // element (i, j) is w[j*in + i]
	if p.backward {
		from, rs, cs = p.at, t.in, 1
	}
	if err != nil {
		t.errs[i] = err
		return
	}
	_, n := p.to.cols(p.part)
	pr := t.e.matmuls[matmulKey{p.to.k, n, t.e.operand, f32}]
	t.errs[i] = t.e.reorder((*C.dpt_packed)(p.to.handles[p.part]), pr, worker, t.w[from:], rs, cs)
}

// reorder packs with oneDNN. Element (i, j) is w[i*rs + j*cs].
func (e *oneDNN) reorder(to *C.dpt_packed, p *matmul, worker int, w []float32, rs, cs int) error {
	return call(func() bool {
		return C.dpt_repack(to, p.gemms[base], C.int(worker), (*C.float)(unsafe.Pointer(&w[0])), C.long(rs),
			C.long(cs)) == 0
	})
}
