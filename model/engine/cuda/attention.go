//go:build gpu && cgo

package cuda

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// attentionOps implements fused and unfused attention.
type attentionOps struct {
	*executor
	scoreBytes int // maxScoreBytes, except in tests
}

// attention holds the operands that forward and backward share. out and q are [nq, heads·d], k and
// v [nk, heads·d/group], lse is [nq, heads].
type attention struct {
	out, lse, q, k, v matrix
	seg               *segments
	bias              *bias // or nil
	heads             int
	group             int // query heads per key head
}

// headLayout is the struct Heads of kernels/attention.cuh.
type headLayout struct{ dim, group, first int32 }

// attentionSpec is the struct AttentionSpec of kernels/attention.cuh.
type attentionSpec struct {
	segments, bias        driver.Pointer
	lo, hi, causal, tiles int32
	heads                 headLayout
}

type attentionForwardArgs struct {
	out, lse, q, k, v matrix
	spec              attentionSpec
}

type attentionQueriesArgs struct {
	dq, sums, dout, out, lse, q, k, v matrix
	spec                              attentionSpec
}

type attentionKeysArgs struct {
	dk, dv, sums, dout, lse, q, k, v matrix
	spec                             attentionSpec
}

// newAttention checks the operands against each other.
func newAttention(op string, out, lse, q, k, v engine.Tensor, seg engine.Segments, b engine.Bias, heads int) attention {
	a := attention{out: mat(out), lse: mat(lse), q: mat(q), k: mat(k), v: mat(v), seg: seg.(*segments), heads: heads}
	a.group = a.seg.Attention(op, out, lse, q, k, v, b, heads)
	if b != nil {
		a.bias = b.(*bias)
	}
	if a.lse.bf16 == 1 {
		panic(fmt.Sprintf("cuda: %s: lse is a narrow tensor, want a wide one", op))
	}
	return a
}

// spec returns the kernel arguments, given the longest segment and the rows per thread block.
func (a *attention) spec(longest, rows int) attentionSpec {
	s := attentionSpec{segments: a.seg.p, tiles: int32(blocks(longest, rows))}
	s.heads = headLayout{dim: a.q.cols / int32(a.heads), group: int32(a.group)}
	if a.bias != nil {
		s.lo = int32(a.bias.lo)
		s.hi = int32(a.bias.hi)
		s.bias = a.bias.p
	}
	if a.seg.Causal {
		s.causal = 1
	}
	return s
}

// grid has a block for each part of each segment, for each head.
func (a *attention) grid(s attentionSpec) driver.Grid {
	return driver.Grid{X: a.seg.Len() * int(s.tiles), Y: a.heads}
}

// fused is a set of fused kernels, in kernels/attention.cu and attention_backward.cu.
type fused struct {
	name      string // kernel name suffix
	size      int    // element size in bytes
	width     int    // maximum head size
	queries   int    // queries per forward block
	keys      int    // keys per forward tile
	dqKeys    int    // keys per tile of attention_queries
	dkQueries int    // queries per tile of attention_keys
}

// fewQueries is the block size of attention_few. All variants are bitwise identical, so each launch
// may choose freely.
const fewQueries = 16

var fusedKernels = []fused{
	{name: "bf16_32", size: 2, width: 32, queries: 128, keys: 64, dqKeys: 64, dkQueries: 64},
	{name: "bf16_64", size: 2, width: 64, queries: 128, keys: 64, dqKeys: 64, dkQueries: 64},
	{name: "bf16_128", size: 2, width: 128, queries: 64, keys: 64, dqKeys: 32, dkQueries: 32},
	{name: "f32_64", size: 4, width: 64, queries: 64, keys: 32, dqKeys: 32, dkQueries: 16},
}

// fused selects the kernels for the head size and dtype, or returns nil if the heads are too wide.
// The bfloat16 kernels require all operands to be bfloat16.
func (a *attention) fused(others ...matrix) *fused {
	size := 2
	for _, m := range append(others, a.out, a.q, a.k, a.v) {
		size = max(size, m.size())
	}
	for i := range fusedKernels {
		if f := &fusedKernels[i]; f.size == size && int(a.q.cols) <= f.width*a.heads {
			return f
		}
	}
	return nil
}

// shared returns the shared memory in bytes for `held` head rows, plus a [rows,cols] intermediate
// in float32.
func (f *fused) shared(held, rows, cols int) int {
	n := held * (f.width*f.size + 16)
	if f.size == 4 {
		n += rows * (cols*f.size + 16)
	}
	return n
}

// AttentionForward implements engine.Engine.
func (e *attentionOps) AttentionForward(
	out, lse, q, k, v engine.Tensor, seg engine.Segments, b engine.Bias, heads int,
) {
	a := newAttention("AttentionForward", out, lse, q, k, v, seg, b, heads)
	if a.seg.Len() == 0 || a.q.cols == 0 {
		return
	}

	f := a.fused()
	if f == nil {
		e.wideForward(a)
		return
	}

	kernel := "attention_forward_"
	rows := f.queries
	if a.seg.QMax <= fewQueries {
		kernel = "attention_few_"
		rows = fewQueries
	}
	s := a.spec(a.seg.QMax, rows)
	launchShared(e.executor, kernel+f.name, a.grid(s), min(2*rows, 128), f.shared(rows+2*f.keys, rows, f.keys),
		attentionForwardArgs{a.out, a.lse, a.q, a.k, a.v, s})
}

// AttentionBackward implements engine.Engine.
func (e *attentionOps) AttentionBackward(
	dq, dk, dv, dout, out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	b engine.Bias,
	heads int,
) {
	const op = "AttentionBackward"
	a := newAttention(op, out, lse, q, k, v, seg, b, heads)
	g := attentionGradients{mat(dq), mat(dk), mat(dv), mat(dout)}
	check.AttentionGradients(op, dq, dk, dv, dout, q, k, heads)
	if a.seg.Len() == 0 || a.q.cols == 0 {
		return
	}

	// The kernels take the first matrix of each stack.
	g.dk = g.dk.span(0, k.Rows())
	g.dv = g.dv.span(0, k.Rows())

	f := a.fused(g.dq, g.dk, g.dv, g.dout)
	if f == nil {
		e.wideBackward(a, g)
		return
	}

	const rows = 64
	sums := dense(e.temporary(4*int(a.q.rows)*heads), int(a.q.rows), heads)
	s := a.spec(a.seg.QMax, rows)
	launchShared(e.executor, "attention_queries_"+f.name, a.grid(s), 128, f.shared(2*rows+2*f.dqKeys, rows, f.dqKeys),
		attentionQueriesArgs{g.dq, sums, g.dout, a.out, a.lse, a.q, a.k, a.v, s})
	s = a.spec(a.seg.KMax, rows)
	launchShared(e.executor, "attention_keys_"+f.name, a.grid(s), 128,
		f.shared(2*rows+3*f.dkQueries, rows, f.dkQueries),
		attentionKeysArgs{g.dk, g.dv, sums, g.dout, a.lse, a.q, a.k, a.v, s})
}

type mergeAttentionArgs struct{ out, lse, other, otherLSE matrix }

// MergeAttention implements engine.Engine.
func (e *attentionOps) MergeAttention(out, lse, otherOut, otherLSE engine.Tensor) {
	const op, warps = "MergeAttention", 4
	a := mergeAttentionArgs{mat(out), mat(lse), mat(otherOut), mat(otherLSE)}
	rows := lse.Rows()
	heads := lse.Cols()
	check.Shape(op, "out", out, rows, out.Cols()/heads*heads)
	check.Same(op, out, otherOut)
	check.Same(op, lse, otherLSE)
	if rows > 0 {
		launch(e.executor, "merge_attention", driver.Grid{X: blocks(rows*heads, warps)}, 32*warps, a)
	}
}

// attentionGradients holds the gradients of attention's inputs and output.
type attentionGradients struct{ dq, dk, dv, dout matrix }
