//go:build gpu && cgo

package cuda

import (
	"iter"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// This file implements unfused attention for any head size. See kernels/shared.cu.

type sharedScoresArgs struct {
	scores, gradients, q, k, dout, v, lse, sums matrix
	spec                                        attentionSpec
}

type sharedRowsArgs struct {
	x, y, lse, sums matrix
	segments        driver.Pointer
	tiles           int32
	heads           headLayout
}

type sharedMatmulArgs struct {
	y, p, x, p2, x2   matrix
	segments          driver.Pointer
	tiles, accumulate int32
	heads             headLayout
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
	a := newAttention("SharedAttentionForward", out, lse, q, kv, kv, seg, nil, 1)
	a.seg.NotCausal()
	if a.seg.Len() > 0 && a.q.cols > 0 {
		e.wideForward(a)
	}
}

// SharedAttentionBackward implements engine.Engine.
func (e *attentionOps) SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv engine.Tensor, seg engine.Segments) {
	const op = "SharedAttentionBackward"
	a := newAttention(op, out, lse, q, kv, kv, seg, nil, 1)
	a.seg.NotCausal()
	g := attentionGradients{dq: mat(dq), dk: mat(dkv), dout: mat(dout)}
	check.AttentionGradients(op, dq, dkv, dkv, dout, q, kv, 1)
	if a.seg.Len() > 0 && a.q.cols > 0 {
		e.wideBackward(a, g)
	}
}

// maxScoreBytes limits the scratch memory of unfused attention, unless a single head needs more.
const maxScoreBytes = 256 << 20

// headBatch is a range of heads that each kernel covers in one launch. Its matrices are the first
// of stacks that have one matrix per head.
type headBatch struct {
	seg    *segments
	spec   attentionSpec // for tiles of 64 queries
	count  int
	scores [2]matrix // [queries, keys], padded to whole tiles
	sums   matrix    // [queries, 1]
}

// headBatches returns as few batches as fit in maxScoreBytes, given the element sizes of the two
// score matrices. The batches share their scratch memory.
func (e *attentionOps) headBatches(a attention, sizes [2]int) iter.Seq[headBatch] {
	return func(yield func(headBatch) bool) {
		rows := a.seg.QEnd
		cols := blocks(a.seg.KMax, 64) * 64
		bytesPerHead := rows * (cols*(sizes[0]+sizes[1]) + 4)
		capacity := min(a.heads, max(1, e.scoreBytes/bytesPerHead))

		b := headBatch{seg: a.seg, spec: a.spec(a.seg.QMax, 64)}
		p := e.temporary(capacity * bytesPerHead)
		for i, size := range sizes {
			b.scores[i] = dense(p, rows, cols)
			if size == 2 {
				b.scores[i].bf16 = 1
			}
			p += driver.Pointer(capacity * rows * cols * size)
		}
		b.sums = dense(p, rows, 1)

		for first := 0; first < a.heads; first += capacity {
			b.spec.heads.first = int32(first)
			b.count = min(capacity, a.heads-first)
			if !yield(b) {
				return
			}
		}
	}
}

// scoresGrid has a block for each tile of the scores.
func (b *headBatch) scoresGrid() driver.Grid {
	return driver.Grid{X: b.seg.Len() * int(b.spec.tiles), Y: blocks(b.seg.KMax, 64), Z: b.count}
}

// wideForward computes attention with the unfused kernels.
func (e *attentionOps) wideForward(a attention) {
	kernel, size := typed("shared_scores_", a.out, a.q, a.k, a.v)
	for b := range e.headBatches(a, [2]int{4, size}) {
		scores, p := b.scores[0], b.scores[1]
		launchShared(e.executor, kernel, b.scoresGrid(), 128, pipelineBytes(size),
			sharedScoresArgs{scores: scores, q: a.q, k: a.k, spec: b.spec})
		e.eachRow("shared_softmax", b, sharedRowsArgs{x: scores, y: p, lse: a.lse})
		e.sharedMatmul("shared_queries_", size, b, a.seg.QMax, sharedMatmulArgs{y: a.out, p: p, x: a.v})
	}
}

// wideBackward is the backward pass of wideForward. If g.dv is empty, the key and value gradients
// are both added to g.dk.
func (e *attentionOps) wideBackward(a attention, g attentionGradients) {
	// dk and dv may have another type.
	kernel, size := typed("shared_gradients_", a.out, a.q, a.k, a.v, g.dq, g.dout)
	for b := range e.headBatches(a, [2]int{size, size}) {
		p, ds := b.scores[0], b.scores[1]
		e.eachRow("shared_sums", b, sharedRowsArgs{x: g.dout, y: a.out, sums: b.sums})
		launchShared(e.executor, kernel, b.scoresGrid(), 128, pipelineBytes(size),
			sharedScoresArgs{p, ds, a.q, a.k, g.dout, a.v, a.lse, b.sums, b.spec})
		e.sharedMatmul("shared_queries_", size, b, a.seg.QMax, sharedMatmulArgs{y: g.dq, p: ds, x: a.k})

		if g.dv.cols == 0 {
			e.sharedMatmul("shared_keys_", size, b, a.seg.KMax,
				sharedMatmulArgs{y: g.dk, p: ds, x: a.q, p2: p, x2: g.dout, accumulate: 1})
			continue
		}

		e.sharedMatmul("shared_keys_", size, b, a.seg.KMax, sharedMatmulArgs{y: g.dk, p: ds, x: a.q})
		e.sharedMatmul("shared_keys_", size, b, a.seg.KMax, sharedMatmulArgs{y: g.dv, p: p, x: g.dout})
	}
}

// eachRow launches a kernel with a warp for each query row of the segments.
func (e *attentionOps) eachRow(kernel string, b headBatch, args sharedRowsArgs) {
	tiles := blocks(b.seg.QMax, rowsOfBlock)
	args.segments = b.seg.p
	args.tiles = int32(tiles)
	args.heads = b.spec.heads
	launch(e.executor, kernel, driver.Grid{X: b.seg.Len() * tiles, Z: b.count}, rowThreads, args)
}

// sharedMatmul launches a matmul whose output spans have at most `longest` rows.
func (e *attentionOps) sharedMatmul(kernel string, size int, b headBatch, longest int, args sharedMatmulArgs) {
	tiles := blocks(longest, 64)
	shared := pipelineBytes(size)
	if size == 4 {
		// One extra tile holds the transposed operand.
		kernel += "f32"
		shared += tileBytes(size)
	} else {
		kernel += "bf16"
	}

	args.segments = b.seg.p
	args.tiles = int32(tiles)
	args.heads = b.spec.heads
	grid := driver.Grid{X: b.seg.Len() * tiles, Y: blocks(int(args.heads.dim), 64), Z: b.count}
	launchShared(e.executor, kernel, grid, 128, shared, args)
}
