//go:build gpu && cgo

package cuda

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

// This file implements unfused attention for any head size. See kernels/shared.cu.

type sharedScoresArgs struct {
	scores, gradients, q, k, dout, v matrix
	lse, sums                        driver.Pointer
	lseStep                          int64
	spec                             attentionSpec
}

type sharedRowsArgs struct {
	x, y, lse      matrix
	sums, segments driver.Pointer
	tiles          int32
}

type sharedMatmulArgs struct {
	y, p, x, p2, x2   matrix
	segments          driver.Pointer
	tiles, accumulate int32
}

// typed returns the variant of a kernel for operands of these types, and the size of its elements.
func typed(kernel string, operands ...matrix) (string, int) {
	for _, m := range operands {
		if m.bf16 == 0 {
			return kernel + "f32", 4
		}
	}
	return kernel + "bf16", 2
}

// tileBytes returns the shared memory of a tile [64,64] with the given element size.
func tileBytes(size int) int { return 64 * (64*size + 16) }

// pipelineBytes returns the shared memory of pipeline in kernels/tile.cuh. Only bfloat16 is double
// buffered.
func pipelineBytes(size int) int {
	if size == 2 {
		return 4 * tileBytes(size)
	}
	return 2 * tileBytes(size)
}

// SharedAttentionForward implements engine.Engine.
func (e *attentionOps) SharedAttentionForward(out, lse, q, kv engine.Tensor, seg engine.Segments) {
	a := newAttention("SharedAttentionForward", out, lse, q, kv, kv, notCausal(seg), nil, 1)
	if a.seg.Len() > 0 && a.q.cols > 0 {
		e.wideForward(a)
	}
}

// SharedAttentionBackward implements engine.Engine.
func (e *attentionOps) SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv engine.Tensor, seg engine.Segments) {
	const op = "SharedAttentionBackward"
	a := newAttention(op, out, lse, q, kv, kv, notCausal(seg), nil, 1)
	g := attentionGradients{dq: mat(dq), dk: mat(dkv), dout: mat(dout)}
	g.dq.check(op, q.Rows(), q.Cols())
	g.dk.check(op, kv.Rows(), kv.Cols())
	g.dout.check(op, q.Rows(), q.Cols())
	if a.seg.Len() > 0 && a.q.cols > 0 {
		e.wideBackward(a, g)
	}
}

func notCausal(seg engine.Segments) engine.Segments {
	if seg.(*segments).causal {
		panic("cuda: shared attention does not support causal segments")
	}
	return seg
}

// scores allocates one [queries, keys] matrix per element size, padded to whole tiles, and one
// float32 per row.
func (e *attentionOps) scores(a attention, sizes ...int) ([]matrix, driver.Pointer) {
	rows := a.seg.qEnd
	cols := blocks(a.seg.kMax, 64) * 64
	n := (4*rows + 15) &^ 15
	for _, size := range sizes {
		n += rows * cols * size
	}

	p := e.temporary(n)
	all := make([]matrix, len(sizes))
	for i, size := range sizes {
		all[i] = dense(p, rows, cols)
		if size == 2 {
			all[i].bf16 = 1
		}
		p += driver.Pointer(rows * cols * size)
	}

	return all, p
}

// wideForward computes one head.
func (e *attentionOps) wideForward(a attention) {
	kernel, size := typed("shared_scores_", a.out, a.q, a.k, a.v)
	m, _ := e.scores(a, 4, size)
	scores, p := m[0], m[1]
	s := a.spec(a.seg.qMax, 64)
	grid := driver.Grid{X: a.seg.Len() * int(s.tiles), Y: blocks(a.seg.kMax, 64)}
	launchShared(e.executor, kernel, grid, 128, pipelineBytes(size),
		sharedScoresArgs{scores: scores, q: a.q, k: a.k, spec: s})
	e.eachRow("shared_softmax", a.seg, sharedRowsArgs{x: scores, y: p, lse: a.lse})
	e.sharedMatmul("shared_queries_", size, a.seg, a.seg.qMax, sharedMatmulArgs{y: a.out, p: p, x: a.v})
}

// wideBackward computes one head. If g.dv is empty, the key and value gradients are both added to
// g.dk.
func (e *attentionOps) wideBackward(a attention, g attentionGradients) {
	// dk and dv may have another type.
	kernel, size := typed("shared_gradients_", a.out, a.q, a.k, a.v, g.dq, g.dout)
	m, sums := e.scores(a, size, size)
	p, ds := m[0], m[1]
	e.eachRow("shared_sums", a.seg, sharedRowsArgs{x: g.dout, y: a.out, sums: sums})
	s := a.spec(a.seg.qMax, 64)
	grid := driver.Grid{X: a.seg.Len() * int(s.tiles), Y: blocks(a.seg.kMax, 64)}
	launchShared(e.executor, kernel, grid, 128, pipelineBytes(size), sharedScoresArgs{
		p, ds, a.q, a.k, g.dout, a.v, a.lse.p, sums, int64(a.lse.ld), s,
	})
	e.sharedMatmul("shared_queries_", size, a.seg, a.seg.qMax, sharedMatmulArgs{y: g.dq, p: ds, x: a.k})

	if g.dv.cols == 0 {
		e.sharedMatmul("shared_keys_", size, a.seg, a.seg.kMax,
			sharedMatmulArgs{y: g.dk, p: ds, x: a.q, p2: p, x2: g.dout, accumulate: 1})
		return
	}

	e.sharedMatmul("shared_keys_", size, a.seg, a.seg.kMax, sharedMatmulArgs{y: g.dk, p: ds, x: a.q})
	e.sharedMatmul("shared_keys_", size, a.seg, a.seg.kMax, sharedMatmulArgs{y: g.dv, p: p, x: g.dout})
}

// eachRow launches a kernel with a warp for each query row of the segments.
func (e *attentionOps) eachRow(kernel string, s *segments, args sharedRowsArgs) {
	tiles := blocks(s.qMax, rowsOfBlock)
	args.segments = s.p
	args.tiles = int32(tiles)
	launch(e.executor, kernel, driver.Grid{X: s.Len() * tiles}, rowThreads, args)
}

// sharedMatmul launches a matmul whose output spans have at most `longest` rows.
func (e *attentionOps) sharedMatmul(kernel string, size int, s *segments, longest int, args sharedMatmulArgs) {
	tiles := blocks(longest, 64)
	shared := pipelineBytes(size)
	if size == 4 {
		// One extra tile holds the transposed operand.
		kernel += "f32"
		shared += tileBytes(size)
	} else {
		kernel += "bf16"
	}

	args.segments = s.p
	args.tiles = int32(tiles)
	grid := driver.Grid{X: s.Len() * tiles, Y: blocks(int(args.y.cols), 64)}
	launchShared(e.executor, kernel, grid, 128, shared, args)
}
