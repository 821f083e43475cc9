//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
//
// static void dpt_weight_gradient_run(const dpt_kernels *k, const dpt_weight_gradient *a,
//		long part, void *scratch) {
//	k->weight_gradient(a, part, scratch);
// }
//
// static size_t dpt_weight_gradient_scratch(const dpt_kernels *k) {
//	return k->weight_gradient_scratch();
// }
//
// static void dpt_norm_weight_gradient_run(const dpt_kernels *k, const dpt_norm_weight_gradient *a,
//		long from, long to) {
//	k->norm_weight_gradient(a, from, to);
// }
//
// static void dpt_bias_gradient_run(const dpt_kernels *k, const dpt_attn *a, long head,
//		long segments, void *scratch) {
//	k->bias_gradient(a, head, segments, scratch);
// }
//
// static size_t dpt_bias_gradient_scratch(const dpt_kernels *k, const dpt_attn *a,
//		long queries, long keys) {
//	return k->bias_gradient_scratch(a, queries, keys);
// }
import "C"

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
)

// gradientOps implements the weight gradients.
type gradientOps struct {
	*executor
	weight         weightGradientTask
	normWeightGrad normWeightGradientTask
	biasGrad       biasGradientTask
}

// weightGradientTask adds dyᵀ·x to weightRows rows of dw per part.
type weightGradientTask struct {
	e    *gradientOps
	args C.dpt_weight_gradient
}

const weightRows = 96 // WG_ROWS

// LinearWeightGradient implements engine.Trainer.
func (e *gradientOps) LinearWeightGradient(dw, dy, x engine.Tensor) {
	dwm := mat(dw)
	dym := mat(dy)
	xm := mat(x)
	checkWide("LinearWeightGradient", "dw", dwm, dym.cols, xm.cols)
	check("LinearWeightGradient", "x", xm, dym.rows, xm.cols)
	e.reserve(int(C.dpt_weight_gradient_scratch(e.kernels)))
	t := &e.weight
	t.e = e

	t.args = C.dpt_weight_gradient{
		dw:  dwm.mat(),
		dy:  dym.mat(),
		x:   xm.mat(),
		out: C.long(dwm.rows),
		in:  C.long(dwm.cols),
		n:   C.long(xm.rows),
	}

	if e.bf16 {
		t.args.bf16 = 1
	}
	e.run((dwm.rows+weightRows-1)/weightRows, 2*xm.rows*dwm.rows*dwm.cols, t)
	t.args = C.dpt_weight_gradient{}
}

func (t *weightGradientTask) Do(part, worker int) {
	C.dpt_weight_gradient_run(t.e.kernels, &t.args, C.long(part), t.e.scratch[worker].p)
}

// normWeightGradientTask sums embedCols columns per part.
type normWeightGradientTask struct {
	e    *gradientOps
	cols int
	args C.dpt_norm_weight_gradient
}

// NormWeightGradient implements engine.Trainer.
func (e *gradientOps) NormWeightGradient(dg, dy, x, r engine.Tensor) {
	dgm := mat(dg)
	dym := mat(dy)
	xm := mat(x)
	rm := mat(r)
	checkWide("NormWeightGradient", "dg", dgm, 1, xm.cols)
	check("NormWeightGradient", "dy", dym, xm.rows, xm.cols)
	checkWide("NormWeightGradient", "r", rm, xm.rows, 1)
	t := &e.normWeightGrad
	t.e = e
	t.cols = xm.cols
	t.args = C.dpt_norm_weight_gradient{dg: dgm.mat(), dy: dym.mat(), x: xm.mat(), r: rm.mat(), n: C.long(xm.rows)}
	e.run((xm.cols+embedCols-1)/embedCols, 3*xm.rows*xm.cols, t)
	t.args = C.dpt_norm_weight_gradient{}
}

func (t *normWeightGradientTask) Do(part, _ int) {
	from := part * embedCols
	C.dpt_norm_weight_gradient_run(t.e.kernels, &t.args, C.long(from), C.long(min(t.cols, from+embedCols)))
}

// biasGradientTask sums one head's gradient per part.
type biasGradientTask struct {
	e        *gradientOps
	segments int
	args     C.dpt_attn
}

// AttentionBiasGradient implements engine.Trainer.
func (e *gradientOps) AttentionBiasGradient(
	dbias, dout, out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	b engine.Bias,
	heads int,
) {
	const op = "AttentionBiasGradient"
	dbm := mat(dbias)
	dom := mat(dout)
	om := mat(out)
	lm := mat(lse)
	qm := mat(q)
	km := mat(k)
	vm := mat(v)
	s := seg.(*segments)
	bm := b.(*bias)
	d := qm.cols / heads
	checkWide(op, "dbias", dbm, heads, bm.hi-bm.lo+1)
	check(op, "q", qm, qm.rows, d*heads)
	check(op, "k", km, km.rows, qm.cols)
	check(op, "v", vm, km.rows, qm.cols)
	check(op, "out", om, qm.rows, qm.cols)
	check(op, "dout", dom, qm.rows, qm.cols)
	checkWide(op, "lse", lm, qm.rows, heads)

	if bm.heads != heads || s.qEnd > qm.rows || s.kEnd > km.rows {
		panic(fmt.Sprintf("cpu: %s: "+
			"bias for %d heads and segments of %d query and %d key rows, want %d, and at most %d and %d",
			op, bm.heads, s.qEnd, s.kEnd, heads, qm.rows, km.rows))
	}

	t := &e.biasGrad
	t.e = e
	t.segments = s.n

	t.args = C.dpt_attn{
		q:        qm.mat(),
		k:        km.mat(),
		v:        vm.mat(),
		out:      om.mat(),
		lse:      lm.mat(),
		dout:     dom.mat(),
		dq:       dbm.mat(),
		heads:    C.long(heads),
		d:        C.long(d),
		segments: s.p,
		bias:     (*C.float)(bm.p),
		lo:       C.long(bm.lo),
		hi:       C.long(bm.hi),
		backward: 1,
	}

	if s.causal {
		t.args.causal = 1
	}

	e.reserve(int(C.dpt_bias_gradient_scratch(e.kernels, &t.args, C.long(s.qMax), C.long(s.kMax))))
	e.run(heads, 6*s.work*qm.cols, t)
	t.args = C.dpt_attn{}
}

func (t *biasGradientTask) Do(head, worker int) {
	C.dpt_bias_gradient_run(t.e.kernels, &t.args, C.long(head), C.long(t.segments), t.e.scratch[worker].p)
}
