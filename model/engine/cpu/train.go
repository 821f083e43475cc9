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
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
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

const weightRows = 96 // WG_MC

// LinearWeightGradient implements engine.Trainer.
func (e *gradientOps) LinearWeightGradient(dw, dy, x engine.Tensor) {
	check.Shape("LinearWeightGradient", "dw", dw, dy.Cols(), x.Cols())
	check.Shape("LinearWeightGradient", "x", x, dy.Rows(), x.Cols())
	e.reserve(int(C.dpt_weight_gradient_scratch(e.kernels)))
	t := &e.weight
	t.e = e

	t.args = C.dpt_weight_gradient{
		dw:  wideOperand(dw),
		dy:  operand(dy),
		x:   operand(x),
		out: C.long(dw.Rows()),
		in:  C.long(dw.Cols()),
		n:   C.long(x.Rows()),
	}

	if e.bf16 {
		t.args.bf16 = 1
		t.args.amx = e.kernels.amx
	}
	e.run((dw.Rows()+weightRows-1)/weightRows, 2*x.Rows()*dw.Rows()*dw.Cols(), t)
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
	check.Shape("NormWeightGradient", "dg", dg, 1, x.Cols())
	check.Shape("NormWeightGradient", "r", r, x.Rows(), 1)
	check.Same("NormWeightGradient", x, dy)
	t := &e.normWeightGrad
	t.e = e
	t.cols = x.Cols()
	t.args = C.dpt_norm_weight_gradient{
		dg: wideOperand(dg), dy: operand(dy), x: operand(x), r: wideOperand(r), n: C.long(x.Rows()),
	}
	e.run((x.Cols()+embedCols-1)/embedCols, 3*x.Rows()*x.Cols(), t)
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
	s := seg.(*segments)
	t := &e.biasGrad
	t.e = e
	t.segments = s.Len()
	t.args = attentionArgs(op, out, lse, q, k, v, seg, b, heads)
	check.Shape(op, "dbias", dbias, heads, int(t.args.hi-t.args.lo)+1)
	check.Shape(op, "k", k, k.Rows(), q.Cols())
	check.Same(op, q, dout)
	t.args.backward = 1
	t.args.dout = operand(dout)
	t.args.dq = wideOperand(dbias)

	e.reserve(int(C.dpt_bias_gradient_scratch(e.kernels, &t.args, C.long(s.QMax), C.long(s.KMax))))
	e.run(heads, 6*s.Work*q.Cols(), t)
	t.args = C.dpt_attn{}
}

func (t *biasGradientTask) Do(head, worker int) {
	C.dpt_bias_gradient_run(t.e.kernels, &t.args, C.long(head), C.long(t.segments), t.e.scratch[worker].p)
}
