//go:build onednn && cgo && unix && (amd64 || arm64)

package cpu

// #include <string.h>
// #include "onednn.h"
import "C"

import (
	"errors"
	"unsafe"
)

// linearTask computes y = x·w or y += x·w with oneDNN for each weight in a group, one row block and
// weight part at a time. A lazy transpose is packed into scratch memory panel by panel. Operands
// with the wrong dtype, stride or row count are copied through scratch memory.
type linearTask struct {
	product
	e   *oneDNN
	dst dtype // output dtype

	matmuls [2]*matmul // for full-width parts and for the last part
	counts  [len(blockRows)]int
	blocks  int
	chunks  int // number of groups of row blocks

	xOffset, yOffset, panelOffset int // in a worker's scratch memory
}

func (e *oneDNN) multiply(p product) {
	t, w := linearTask{product: p, e: e, dst: p.y.dt}, p.w[0]
	if t.accumulate || e.operand == f32 {
		t.dst = f32
	}

	// Look up the primitives for the parts of w.
	scratch := 0
	for i, part := range [2]int{0, w.count() - 1} {
		p, err := e.partMatmul(w, part, t.dst)
		if err != nil {
			e.fail(err)
			return
		}
		if w.source != nil {
			if err := e.newHandles(p); err != nil {
				e.fail(err)
				return
			}
		}
		t.matmuls[i] = p
		scratch = max(scratch, p.scratch)
	}

	// Scratch memory: the library's, then a block of x, a block of y and a panel. Copied operands
	// run in blocks of the base size at most.
	t.plan()
	t.xOffset = align(scratch)
	t.yOffset = t.xOffset + align(blockRows[base]*w.k*e.operand.size())
	t.panelOffset = t.yOffset + align(blockRows[base]*w.width*t.dst.size())
	size := t.panelOffset
	parts := t.blocks * w.count() * len(t.w)
	if w.source != nil {
		size += t.matmuls[0].size()
		parts = t.chunks * w.count() * len(t.w)
		for i := range e.panels {
			e.panels[i] = -1
		}
	}
	e.reserve(size)
	e.linear = t
	e.run(parts, 2*t.x.rows*w.k*w.n*len(t.w), &e.linear)
	e.linear = linearTask{}
}

// plan splits the rows into blocks of decreasing size for load balancing. Three quarters of the
// rows use the largest size.
func (t *linearTask) plan() {
	t.counts, t.blocks = [len(blockRows)]int{}, 0
	rows := t.x.rows
	whole := t.w[0].source == nil && t.w[0].count()*len(t.w) == 1
	for i, size := range blockRows {
		if !t.has(i) {
			continue
		}
		n := rows / size
		last := true
		for j := i + 1; j < len(blockRows); j++ {
			last = last && !t.has(j)
		}
		switch {
		case last:
			n = (rows + size - 1) / size
		case i < base:
			n = 0
			if whole && t.direct() {
				n = rows * 3 / 4 / size
			}
		}
		if i <= base && !last && whole {
			n -= n % t.e.pool.Workers()
		}
		t.counts[i] = n
		t.blocks += n
		rows = max(0, rows-n*size)
	}
	t.chunks = min(t.blocks, max(1, t.x.rows/chunkRows))
}

// direct reports whether whole blocks need no copies.
func (t *linearTask) direct() bool {
	w := t.w[0]
	return t.x.dt == t.matmuls[0].key.src && t.x.ld == w.k &&
		t.y.dt == t.dst && !t.accumulate && t.y.ld == w.width
}

// chunkRows is about how many rows are multiplied with a panel at a time.
const chunkRows = 512

// has reports whether block size i is available.
func (t *linearTask) has(i int) bool {
	return t.matmuls[0].gemms[i] != nil && t.matmuls[1].gemms[i] != nil
}

// block returns the first row of block b and the index of its size.
func (t *linearTask) block(b int) (row, size int) {
	for i, n := range t.counts {
		if b < n {
			return row + b*blockRows[i], i
		}
		b -= n
		row += n * blockRows[i]
	}
	panic("cpu: no such block")
}

func (t *linearTask) Do(part, worker int) {
	w := t.w[0]
	if w.source == nil {
		b := part % t.blocks
		part /= t.blocks
		member, part := part/w.count(), part%w.count()
		t.multiply(b, member, part, (*C.dpt_packed)(t.w[member].handles[part]), worker)
		return
	}
	// This numbering lets each worker reuse one panel across its chunks.
	panels := len(t.w) * w.count()
	first := part / (t.e.pool.Workers() * t.chunks) * t.e.pool.Workers()
	abreast := min(t.e.pool.Workers(), panels-first)
	part -= first * t.chunks
	panel, chunk := first+part%abreast, part/abreast
	member, part := panel/w.count(), panel%w.count()
	p := t.matmul(part)
	handle := p.panels[worker]
	if t.e.panels[worker] != panel {
		memory := unsafe.Add(t.e.scratch[worker].p, t.panelOffset)
		t.e.transposeInto(memory, t.w[member], part, p)
		if C.dpt_packed_move(handle, memory) != 0 {
			t.e.fail(errors.New("oneDNN rejected a weight panel"))
			return
		}
		t.e.panels[worker] = panel
	}
	for b := chunk * t.blocks / t.chunks; b < (chunk+1)*t.blocks/t.chunks; b++ {
		t.multiply(b, member, part, handle, worker)
	}
}

// matmul returns the primitive for part i of the weights.
func (t *linearTask) matmul(i int) *matmul {
	if i == t.w[0].count()-1 {
		return t.matmuls[1]
	}
	return t.matmuls[0]
}

// multiply multiplies row block b by one part of a group member.
func (t *linearTask) multiply(b, member, part int, weights *C.dpt_packed, worker int) {
	first, size := t.block(b)
	w := t.w[member]
	col, width := w.cols(part)
	rows := min(blockRows[size], t.x.rows-first)
	full := rows == blockRows[size]
	p := t.matmul(part)
	scratch := t.e.scratch[worker].p

	x := t.x.at(first, member*t.xStep)
	if t.x.dt != p.key.src || t.x.ld != w.k || !full {
		tmp := tensor{rows: blockRows[size], cols: w.k, ld: w.k, dt: p.key.src, p: unsafe.Add(scratch, t.xOffset)}
		t.e.copyRows(C.DPT_COPY, tmp.mat(), C.dpt_mat{p: x, ld: C.long(t.x.ld), dt: C.int(t.x.dt)}, rows, w.k)
		if !full {
			C.memset(tmp.at(rows, 0), 0, C.size_t((tmp.rows-rows)*tmp.cols*tmp.dt.size()))
		}
		x = tmp.p
	}
	to := t.y.at(first, member*t.yStep+col)
	direct := full && t.y.dt == t.dst && !t.accumulate && t.y.ld == width
	y := tensor{rows: blockRows[size], cols: width, ld: width, dt: t.dst, p: unsafe.Add(scratch, t.yOffset)}
	if direct {
		y.p = to
	}
	if err := t.e.runGEMM(p.gemms[size], worker, x, weights, y.p); err != nil {
		t.e.fail(err)
		return
	}
	if direct {
		return
	}
	op := C.int(C.DPT_COPY)
	if t.accumulate {
		op = C.DPT_ADD
	}
	t.e.copyRows(op, C.dpt_mat{p: to, ld: C.long(t.y.ld), dt: C.int(t.y.dt)}, y.mat(), rows, width)
}
