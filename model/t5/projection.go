package t5

import (
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
)

// projection is a linear layer without bias. Training, scoring and decoding all apply projections
// through the functions in this file. The only exception is absorbed cross-attention, which reads
// a frozen per-head copy of the key and value weights and is disabled by Options.NoAbsorption.
type projection struct {
	weight engine.Linear // [out, in]
	grad   engine.Tensor // [out, in] gradient accumulator; nil if the weight is frozen
	lora   []*lowRank    // at most one per fused module
}

// lowRank adds x·aᵀ·b to the output columns of a projection that start at col. B is stored
// transposed because only Engine.LinearBackward can accumulate into its result.
type lowRank struct {
	col    int
	a      engine.Linear // [rank, in]: A
	b      engine.Linear // [rank, out]: (alpha/rank)·Bᵀ
	da, db engine.Tensor // gradient accumulators; nil if the factors are frozen
	source *adapter.LoRA // the adapter whose values a and b hold
}

// trainable reports whether the backward pass needs the projection's input.
func (w projection) trainable() bool { return w.grad != nil || len(w.lora) > 0 && w.lora[0].da != nil }

// inputSpace returns the workspace in which to allocate the input of w: ws if the backward pass
// needs that input, and scratch memory otherwise.
func (l *sublayers) inputSpace(ws engine.Workspace, w projection) engine.Workspace {
	if w.trainable() {
		return ws
	}
	return l.tmp
}

// linear returns x·wᵀ, allocated in ws.
func (l *sublayers) linear(ws engine.Workspace, p engine.Precision, x engine.Tensor, w projection) engine.Tensor {
	y := ws.Tensor(p, x.Rows(), w.weight.Out())
	l.eng.LinearForward(y, x, w.weight)
	for _, r := range w.lora {
		l.eng.LinearBackward(l.tmp.View(y, 0, y.Rows(), r.col, r.b.In()), l.down(x, r.a), r.b, true)
	}
	return y
}

// down returns x·factorᵀ [n, rank] in scratch memory.
func (l *sublayers) down(x engine.Tensor, factor engine.Linear) engine.Tensor {
	h := l.tmp.Tensor(engine.Narrow, x.Rows(), factor.Out())
	l.eng.LinearForward(h, x, factor)
	return h
}

// linearBackward is like linearBackwardInto, but returns dx in scratch memory.
func (l *sublayers) linearBackward(p engine.Precision, dy, x engine.Tensor, w projection) engine.Tensor {
	dx := l.tmp.Tensor(p, dy.Rows(), w.weight.In())
	l.linearBackwardInto(dx, dy, x, w, false)
	return dx
}

// linearBackwardInto sets dx to dy·w, or adds dy·w to it if accumulate is set. If w is trainable,
// it also accumulates the weight or LoRA gradients; otherwise the forward input x is not read.
func (l *sublayers) linearBackwardInto(dx, dy, x engine.Tensor, w projection, accumulate bool) {
	l.eng.LinearBackward(dx, dy, w.weight, accumulate)
	l.trainableBackward(dx, dy, x, w)
}

// reluLinearBackward backpropagates dy through w and the ReLU that produced its input x.
func (l *sublayers) reluLinearBackward(dy, x engine.Tensor, w projection, positive engine.Mask) engine.Tensor {
	dx := l.tmp.Tensor(engine.Narrow, dy.Rows(), w.weight.In())
	engine.LinearBackwardMasked(l.eng, dx, dy, w.weight, positive)
	l.trainableBackward(dx, dy, x, w)
	l.eng.ReLUBackward(dx, dx, positive)
	return dx
}

// trainableBackward accumulates the gradients of w and its LoRA factors, and adds the factors'
// contribution to dx.
func (l *sublayers) trainableBackward(dx, dy, x engine.Tensor, w projection) {
	if w.grad != nil {
		l.trainer.LinearWeightGradient(w.grad, dy, x)
	}
	for _, r := range w.lora {
		dout := l.tmp.View(dy, 0, dy.Rows(), r.col, r.b.In())
		dh := l.down(dout, r.b)
		l.eng.LinearBackward(dx, dh, r.a, true)
		if r.da != nil {
			l.trainer.LinearWeightGradient(r.da, dh, x)
			l.trainer.LinearWeightGradient(r.db, l.down(x, r.a), dout)
		}
	}
}
