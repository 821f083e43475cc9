//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
//
// static void dpt_attention_run(const dpt_kernels *k, const dpt_attn *a, long part,
//		void *scratch) {
//	(a->backward ? k->attention_backward : k->attention_forward)(a, part, scratch);
// }
//
// static size_t dpt_attention_scratch(const dpt_kernels *k, const dpt_attn *a,
//		long queries, long keys) {
//	return k->attention_scratch(a, queries, keys);
// }
import "C"

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// attentionOps implements attention.
type attentionOps struct {
	*executor
	attn attentionTask
}

// attentionTask runs attention for one segment and head per part.
type attentionTask struct {
	e    *attentionOps
	args C.dpt_attn
}

// AttentionForward implements engine.Engine.
func (e *attentionOps) AttentionForward(
	out, lse, q, k, v engine.Tensor, seg engine.Segments, b engine.Bias, heads int,
) {
	e.attention(attentionArgs("AttentionForward", out, lse, q, k, v, seg, b, heads), seg)
}

// AttentionBackward implements engine.Engine.
func (e *attentionOps) AttentionBackward(
	dq, dk, dv, dout, out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	b engine.Bias,
	heads int,
) {
	args := attentionArgs("AttentionBackward", out, lse, q, k, v, seg, b, heads)
	check.AttentionGradients("AttentionBackward", dq, dk, dv, dout, q, k, heads)
	e.attentionBackward(args, dq, dk, dv, dout, seg)
}

// MergeAttention implements engine.Engine.
func (e *attentionOps) MergeAttention(out, lse, otherOut, otherLSE engine.Tensor) {
	const op = "MergeAttention"
	heads := lse.Cols()
	check.Shape(op, "out", out, lse.Rows(), out.Cols()/heads*heads)
	check.Same(op, out, otherOut)
	check.Same(op, lse, otherLSE)

	e.each(out.Rows(), 3*out.Cols(), C.dpt_rows{
		op: C.DPT_MERGE_ATTENTION, cols: C.long(out.Cols()), heads: C.long(heads),
		y: operand(out), r: wideOperand(lse), x: operand(otherOut), x2: wideOperand(otherLSE),
	})
}

// SharedAttentionForward implements engine.Engine.
func (e *attentionOps) SharedAttentionForward(out, lse, q, kv engine.Tensor, seg engine.Segments) {
	seg.(*segments).NotCausal()
	e.AttentionForward(out, lse, q, kv, kv, seg, nil, 1)
}

// SharedAttentionBackward implements engine.Engine.
func (e *attentionOps) SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv engine.Tensor, seg engine.Segments) {
	seg.(*segments).NotCausal()
	args := attentionArgs("SharedAttentionBackward", out, lse, q, kv, kv, seg, nil, 1)
	check.AttentionGradients("SharedAttentionBackward", dq, dkv, dkv, dout, q, kv, 1)
	args.shared = 1
	e.attentionBackward(args, dq, dkv, dkv, dout, seg)
}

// attentionArgs checks the operands, and returns the arguments of the forward pass.
func attentionArgs(
	op string, out, lse, q, k, v engine.Tensor, seg engine.Segments, b engine.Bias, heads int,
) C.dpt_attn {
	s := seg.(*segments)
	group := s.Attention(op, out, lse, q, k, v, b, heads)
	args := C.dpt_attn{
		out: operand(out), lse: wideOperand(lse), q: operand(q), k: operand(k), v: operand(v),
		heads: C.long(heads), d: C.long(q.Cols() / heads), group: C.long(group),
		key_rows: C.long(k.Rows()), segments: s.p,
	}
	if s.Causal {
		args.causal = 1
	}
	if b != nil {
		bm := b.(*bias)
		args.bias = (*C.float)(bm.p)
		args.lo = C.long(bm.lo)
		args.hi = C.long(bm.hi)
	}
	return args
}

func (e *attentionOps) attentionBackward(args C.dpt_attn, dq, dk, dv, dout engine.Tensor, seg engine.Segments) {
	args.backward = 1
	args.dq = operand(dq)
	args.dk = operand(dk)
	args.dv = operand(dv)
	args.dout = operand(dout)
	if args.dout.dt != args.q.dt {
		panic("cpu: attention: dout and q are of different precision")
	}
	e.attention(args, seg)
}

func (e *attentionOps) attention(args C.dpt_attn, seg engine.Segments) {
	if args.k.dt != args.q.dt || args.v.dt != args.q.dt {
		panic("cpu: attention: q, k and v are of different precision")
	}

	s := seg.(*segments)
	t := &e.attn
	t.e = e
	t.args = args
	t.args.amx = e.kernels.amx
	e.reserve(t.scratchBytes(s.QMax, s.KMax))
	e.run(s.Len()*int(args.heads), 8*s.Work*int(args.heads*args.d), t)
	t.args = C.dpt_attn{}
}

// scratchBytes returns the memory that a worker needs for segments of at most that many queries and keys.
func (t *attentionTask) scratchBytes(queries, keys int) int {
	return int(C.dpt_attention_scratch(t.e.kernels, &t.args, C.long(queries), C.long(keys)))
}

func (t *attentionTask) Do(part, worker int) {
	C.dpt_attention_run(t.e.kernels, &t.args, C.long(part), t.e.scratch[worker].p)
}
