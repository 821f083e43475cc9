//go:build onednn && cgo

package onednn

// #include "kernels.h"
//
// static void dpt_matmul_run(const dpt_kernels *k, int dt, dpt_mat y, dpt_mat x,
//		const void *w, long depth, int add, long rows, long cols) {
//	dpt_matmul a = {.y = y, .x = x, .w = w, .k = depth, .add = add};
//	k->matmul[dt](&a, rows, cols);
// }
//
// static void dpt_transpose_panel(const dpt_kernels *k, const dpt_layout *from, const void *src,
//		long first, long width, void *dst) {
//	dpt_layout to = {.k = from->n, .n = width, .nb = from->nb, .v = from->v, .dt = from->dt};
//	to.kpad = (to.k + to.v - 1) / to.v * to.v;
//	size_t size = (size_t)to.kpad * to.nb * (to.dt == DPT_F32 ? 4 : 2);
//	if (to.kpad != to.k || width != to.nb) __builtin_memset(dst, 0, size);
//	k->transpose_packed(from, src, first, 0, to.k, &to, dst, 0);
// }
//
// static int dpt_has_matmul(const dpt_kernels *k, int dt) {
//	return k->matmul[dt] != NULL;
// }
import "C"

import (
	"fmt"
	"unsafe"
)

// panelCols returns the width of a weight panel for the native matmul.
func (e *Engine) panelCols() int { return int(e.kernels.panel) }

// useNative reports whether the native matmul is faster than oneDNN's, which is the case on CPUs
// with wide vectors but without AMX.
func useNative(k *C.dpt_kernels, dt dtype) bool {
	return C.dpt_has_matmul(k, C.int(dt)) != 0 && (dt == f32 || C.dpt_matrix_units() == 0)
}

// panelLayout returns the native layout of a weight [k, n].
func (e *Engine) panelLayout(k, n int) *C.dpt_layout {
	dt := e.source()
	v := 4 / dt.size()
	return &C.dpt_layout{
		k:    C.long(k),
		n:    C.long(n),
		kpad: C.long((k + v - 1) / v * v),
		nb:   e.kernels.panel,
		v:    C.long(v),
		dt:   C.int(dt),
	}
}

// panelBytes returns the size of a panel with k rows.
func (e *Engine) panelBytes(k int) int { return e.paddedRow(k) * e.panelCols() }

// paddedRow returns the size of k elements in bytes, rounded up to whole words.
func (e *Engine) paddedRow(k int) int { return (k*e.source().size() + 3) / 4 * 4 }

// newPanels allocates a weight in the native layout.
func (e *Engine) newPanels(k, n int) (*packed, error) {
	p := &packed{k: k, n: n, width: n, layout: e.panelLayout(k, n)}
	m := e.hold(p.panels() * e.panelBytes(k))
	if m == nil {
		return nil, fmt.Errorf("no memory for %d×%d weights", k, n)
	}
	p.memories = []unsafe.Pointer{m}
	return p, nil
}

func (p *packed) panels() int { return (p.n + int(p.layout.nb) - 1) / int(p.layout.nb) }

// panelTask computes y = x·w or y += x·w with the native matmul for each weight in a group. A part
// is a chunk of rows times a strip of panels. If w is a lazy transpose, its panels are transposed
// up front, or just in time if there is a single chunk.
type panelTask struct {
	e            *Engine
	x, y         tensor // operands for the first weight
	xStep, yStep int    // column offset between consecutive weights
	w            []*packed
	add          C.int

	copied         bool // x must be converted in scratch memory
	large, larges  int  // size and count of the leading chunks; the rest have smallRows
	chunks         int
	panels, strips int // panels per strip, and number of strips
	from, to       int // range of available panels
	phase          phase

	transposeBuf unsafe.Pointer // buffer of panels transposed up front
	perWeight    int            // size of one weight's transposed panels, in bytes
	xOffset      int            // offset of the converted x in scratch memory
}

// phase selects the operation of a panelTask.
type phase int

const (
	multiplyPanels          phase = iota // multiply with panels that are ready
	transposePanels                      // transpose panels into the shared buffer
	transposeMultiplyPanels              // transpose each panel into scratch memory, then multiply
)

const (
	// Chunk sizes are multiples of the tile height. The last chunks are small, for load balancing.
	largeRows = 96
	smallRows = 24
	fewRows   = 192 // largest input that uses a single chunk
	// maxTransposed is the approximate number of elements transposed at a time.
	maxTransposed = 1 << 22
)

// multiplyNative fills in the derived fields of t and runs it.
func (e *Engine) multiplyNative(t panelTask, accumulate bool) {
	w, rows := t.w[0], t.x.rows
	dt := e.source()
	t.e = e
	if accumulate {
		t.add = 1
	}
	t.copied = t.x.dt != dt || w.k*dt.size()%4 != 0
	t.from, t.to = 0, w.panels()
	t.plan()
	work := 2 * rows * w.k * w.n * len(t.w)
	t.xOffset = align(e.panelBytes(w.k))
	scratch := t.xOffset
	if t.copied {
		scratch += t.large * e.paddedRow(w.k)
	}
	e.reserve(scratch)

	// A single phase suffices if panels need no up-front transposition.
	task := &e.panel
	if w.source == nil || t.chunks == 1 {
		if w.source != nil {
			t.phase = transposeMultiplyPanels
		}
		*task = t
		e.run(t.chunks*t.strips*len(t.w), work, task)
		*task = panelTask{}
		return
	}

	// Otherwise, alternate between transposing some panels and multiplying by them.
	bytes := e.panelBytes(w.k)
	step := max(1, min(t.to, maxTransposed/(w.k*e.panelCols()*len(t.w))))
	t.perWeight = step * bytes
	t.transposeBuf = e.reserveTransposed(t.perWeight * len(t.w))
	for all := t.to; t.from < all; t.from += step {
		t.to = min(all, t.from+step)
		t.strips = (t.to - t.from + t.panels - 1) / t.panels
		t.phase = transposePanels
		*task = t
		e.run((t.to-t.from)*len(t.w), work, task)
		task.phase = multiplyPanels
		e.run(t.chunks*t.strips*len(t.w), work, task)
	}
	*task = panelTask{}
}

// plan splits the rows into chunks, and the panels into strips if more parallelism is needed.
func (t *panelTask) plan() {
	rows, panels, workers := t.x.rows, t.to-t.from, t.e.pool.Workers()
	t.large, t.larges, t.chunks = rows, 1, 1
	if rows > fewRows {
		t.large = largeRows
		t.larges = rows * 3 / 4 / largeRows
		t.chunks = t.larges + (rows-t.larges*t.large+smallRows-1)/smallRows
	}
	// At least four parts per worker, if there are enough panels.
	t.strips = min(panels, max(1, 4*workers/(t.chunks*len(t.w))))
	t.panels = (panels + t.strips - 1) / t.strips
	t.strips = (panels + t.panels - 1) / t.panels
}

// chunk returns the first row of chunk i and its number of rows.
func (t *panelTask) chunk(i int) (first, rows int) {
	if i < t.larges {
		return i * t.large, t.large
	}
	first = t.larges*t.large + (i-t.larges)*smallRows
	return first, min(smallRows, t.x.rows-first)
}

func (t *panelTask) Do(part, worker int) {
	w := t.w[0]
	bytes := t.e.panelBytes(w.k)
	if t.phase == transposePanels {
		panel := t.from + part%(t.to-t.from)
		member := part / (t.to - t.from)
		t.transpose(member, panel, unsafe.Add(t.transposeBuf, member*t.perWeight+(panel-t.from)*bytes))
		return
	}
	strip := part % t.strips
	part /= t.strips
	chunk, member := part%t.chunks, part/t.chunks
	row, rows := t.chunk(chunk)
	x := tensor{rows: rows, cols: w.k, ld: t.x.ld, dt: t.x.dt, p: t.x.at(row, member*t.xStep)}
	scratch := t.e.scratch[worker].p
	if t.copied {
		x = t.copy(x, unsafe.Add(scratch, t.xOffset))
	}
	first := t.from + strip*t.panels
	last := min(t.to, first+t.panels)
	if t.phase == transposeMultiplyPanels {
		for panel := first; panel < last; panel++ {
			t.transpose(member, panel, scratch)
			t.multiply(x, row, member, panel, panel+1, scratch)
		}
		return
	}
	weights := unsafe.Add(t.transposeBuf, member*t.perWeight+(first-t.from)*bytes)
	if native := t.w[member]; native.source == nil {
		weights = unsafe.Add(native.memories[0], first*bytes)
	}
	t.multiply(x, row, member, first, last, weights)
}

// multiply multiplies x by panels [first, last) of a group member, stored at weights.
func (t *panelTask) multiply(x tensor, row, member, first, last int, weights unsafe.Pointer) {
	w, cols := t.w[member], t.e.panelCols()
	col := first * cols
	y := C.dpt_mat{p: t.y.at(row, member*t.yStep+col), ld: C.long(t.y.ld), dt: C.int(t.y.dt)}
	C.dpt_matmul_run(t.e.kernels, C.int(x.dt), y, x.mat(), weights, C.long(w.k), t.add, C.long(x.rows),
		C.long(min(w.n, last*cols)-col))
}

// transpose writes panel i of a lazily transposed member to memory.
func (t *panelTask) transpose(member, i int, memory unsafe.Pointer) {
	w, cols := t.w[member], t.e.panelCols()
	C.dpt_transpose_panel(t.e.kernels, w.source.layout, w.source.memories[0], C.long(i*cols),
		C.long(min(cols, w.n-i*cols)), memory)
}

// copy converts x to the matmul's input format.
func (t *panelTask) copy(x tensor, memory unsafe.Pointer) tensor {
	dt := t.e.source()
	v := 4 / dt.size()
	y := tensor{rows: x.rows, cols: x.cols, ld: (x.cols + v - 1) / v * v, dt: dt, p: memory}
	if y.ld != y.cols {
		clear(unsafe.Slice((*byte)(memory), y.rows*y.ld*dt.size()))
	}
	t.e.copyRows(C.DPT_COPY, y.mat(), x.mat(), x.rows, x.cols)
	return y
}

// probeNative adds a fingerprint of the native matmul to the Numerics digest. See probe.
func (e *Engine) probeNative() {
	const k, rows = 640, 7 // k spans several summation blocks.
	dt, n := e.source(), e.panelCols()
	w, x, y := e.alloc(e.panelBytes(k)), e.alloc(rows*k*dt.size()), e.alloc(4*rows*n)
	defer e.free(w)
	defer e.free(x)
	defer e.free(y)
	r := noise(1)
	for i := range k / 2 {
		for j := range n {
			v := r.next()
			e.put(w, e.panelIndex(i, j), v)
			e.put(w, e.panelIndex(i+k/2, j), v)
		}
		for j := range rows {
			v := r.next()
			e.put(x, j*k+i, v)
			e.put(x, j*k+i+k/2, -v)
		}
	}
	C.dpt_matmul_run(e.kernels, C.int(dt), C.dpt_mat{p: y, ld: C.long(n), dt: C.DPT_F32},
		C.dpt_mat{p: x, ld: k, dt: C.int(dt)}, w, k, 0, rows, C.long(n))
	e.probes.Write([]byte("panels"))
	e.probes.Write(unsafe.Slice((*byte)(y), 4*rows*n))
}

// panelIndex is the index of element (i, j) in a panel.
func (e *Engine) panelIndex(i, j int) int {
	v := 4 / e.source().size()
	return i/v*e.panelCols()*v + j*v + i%v
}

// put stores v as element i of p, in the matmul dtype.
func (e *Engine) put(p unsafe.Pointer, i int, v float32) {
	if e.bf16 {
		unsafe.Slice((*uint16)(p), i+1)[i] = toBF16(v)
	} else {
		unsafe.Slice((*float32)(p), i+1)[i] = v
	}
}
