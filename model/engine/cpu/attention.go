//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
//
// static void dpt_attention_run(const dpt_kernels *k, const dpt_attn *a, long part,
//		void *scratch) {
//	k->attention(a, part, scratch);
// }
//
// static size_t dpt_attention_scratch(const dpt_kernels *k, const dpt_attn *a,
//		long queries, long keys) {
//	return k->attention_scratch(a, queries, keys);
// }
import "C"

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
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
	e.attention("AttentionForward", C.dpt_attn{}, out, lse, q, k, v, seg, b, heads)
}

// AttentionBackward implements engine.Engine.
func (e *attentionOps) AttentionBackward(
	dq, dk, dv, dout, out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	b engine.Bias,
	heads int,
) {
	dqm := mat(dq)
	dkm := mat(dk)
	dvm := mat(dv)
	dom := mat(dout)
	qm := mat(q)
	km := mat(k)
	group := engine.QueryGroup(q, k, heads)
	check("AttentionBackward", "dout", dom, qm.rows, qm.cols)
	check("AttentionBackward", "dq", dqm, qm.rows, qm.cols)
	check("AttentionBackward", "dk", dkm, group*km.rows, km.cols)
	check("AttentionBackward", "dv", dvm, group*km.rows, km.cols)
	if dom.dt != qm.dt {
		panic("cpu: AttentionBackward: dout and q are of different precision")
	}

	args := C.dpt_attn{backward: 1, dq: dqm.mat(), dk: dkm.mat(), dv: dvm.mat(), dout: dom.mat()}
	e.attention("AttentionBackward", args, out, lse, q, k, v, seg, b, heads)
}

// MergeAttention implements engine.Engine.
func (e *attentionOps) MergeAttention(out, lse, otherOut, otherLSE engine.Tensor) {
	const op = "MergeAttention"
	y := mat(out)
	r := mat(lse)
	x := mat(otherOut)
	x2 := mat(otherLSE)
	check(op, "otherOut", x, y.rows, y.cols)
	check(op, "out", y, y.rows, y.cols/r.cols*r.cols)
	checkWide(op, "lse", r, y.rows, r.cols)
	checkWide(op, "otherLSE", x2, y.rows, r.cols)
	e.each(y.rows, 3*y.cols, C.dpt_rows{
		op: C.DPT_MERGE_ATTENTION, cols: C.long(y.cols), heads: C.long(r.cols),
		y: y.mat(), r: r.mat(), x: x.mat(), x2: x2.mat(),
	})
}

// SharedAttentionForward implements engine.Engine.
func (e *attentionOps) SharedAttentionForward(out, lse, q, kv engine.Tensor, seg engine.Segments) {
	e.attention("SharedAttentionForward", C.dpt_attn{}, out, lse, q, kv, kv, notCausal(seg), nil, 1)
}

// SharedAttentionBackward implements engine.Engine.
func (e *attentionOps) SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv engine.Tensor, seg engine.Segments) {
	dqm := mat(dq)
	dm := mat(dkv)
	dom := mat(dout)
	qm := mat(q)
	km := mat(kv)
	check("SharedAttentionBackward", "dout", dom, qm.rows, qm.cols)
	check("SharedAttentionBackward", "dq", dqm, qm.rows, qm.cols)
	check("SharedAttentionBackward", "dkv", dm, km.rows, km.cols)
	if dom.dt != qm.dt {
		panic("cpu: SharedAttentionBackward: dout and q are of different precision")
	}

	args := C.dpt_attn{backward: 1, shared: 1, dq: dqm.mat(), dk: dm.mat(), dv: dm.mat(), dout: dom.mat()}
	e.attention("SharedAttentionBackward", args, out, lse, q, kv, kv, notCausal(seg), nil, 1)
}

func notCausal(seg engine.Segments) engine.Segments {
	if seg.(*segments).causal {
		panic("cpu: shared attention does not support causal segments")
	}
	return seg
}

func (e *attentionOps) attention(
	op string,
	args C.dpt_attn,
	out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	b engine.Bias,
	heads int,
) {
	om := mat(out)
	lm := mat(lse)
	qm := mat(q)
	km := mat(k)
	vm := mat(v)
	s := seg.(*segments)
	d := qm.cols / heads
	group := engine.QueryGroup(q, k, heads)
	check(op, "q", qm, qm.rows, d*heads)
	check(op, "k", km, km.rows, qm.cols/group)
	check(op, "v", vm, km.rows, km.cols)
	check(op, "out", om, qm.rows, qm.cols)
	checkWide(op, "lse", lm, qm.rows, heads)
	if km.dt != qm.dt || vm.dt != qm.dt {
		panic(fmt.Sprintf("cpu: %s: q, k and v are of different precision", op))
	}
	if s.qEnd > qm.rows || s.kEnd > km.rows {
		panic(fmt.Sprintf("cpu: %s: segments need %d query and %d key rows, tensors have %d and %d",
			op, s.qEnd, s.kEnd, qm.rows, km.rows))
	}

	args.out = om.mat()
	args.lse = lm.mat()
	args.q = qm.mat()
	args.k = km.mat()
	args.v = vm.mat()
	args.heads = C.long(heads)
	args.d = C.long(d)
	args.group = C.long(group)
	args.key_rows = C.long(km.rows)
	args.segments = s.p
	if s.causal {
		args.causal = 1
	}

	if b != nil {
		bm := b.(*bias)
		if bm.heads != heads {
			panic(fmt.Sprintf("cpu: %s: bias for %d heads, want %d", op, bm.heads, heads))
		}
		args.bias = (*C.float)(bm.p)
		args.lo = C.long(bm.lo)
		args.hi = C.long(bm.hi)
	}

	t := &e.attn
	t.e = e
	t.args = args
	e.reserve(int(C.dpt_attention_scratch(e.kernels, &t.args, C.long(s.qMax), C.long(s.kMax))))
	e.run(s.n*heads, 8*s.work*qm.cols, t)
	t.args = C.dpt_attn{}
}

func (t *attentionTask) Do(part, worker int) {
	C.dpt_attention_run(t.e.kernels, &t.args, C.long(part), t.e.scratch[worker].p)
}
