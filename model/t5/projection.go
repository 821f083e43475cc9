package t5

import "github.com/dptune/dpt/model/engine"

// projection is a linear layer without bias. Training, scoring and decoding all apply projections
// through the functions in this file. The only exception is absorbed cross-attention, which reads
// a frozen per-head copy of the key and value weights and is disabled by Options.NoAbsorption.
type projection struct {
	weight engine.Linear // [out, in]
	grad   engine.Tensor // [out, in] gradient accumulator; nil if the weight is frozen
}

// trainable reports whether the backward pass needs the projection's input.
func (w projection) trainable() bool { return w.grad != nil }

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
	return y
}

// linearBackward is like linearBackwardInto, but returns dx in scratch memory.
func (l *sublayers) linearBackward(p engine.Precision, dy, x engine.Tensor, w projection) engine.Tensor {
	dx := l.tmp.Tensor(p, dy.Rows(), w.weight.In())
	l.linearBackwardInto(dx, dy, x, w, false)
	return dx
}

// linearBackwardInto sets dx to dy·w, or adds dy·w to it if accumulate is set. If w is trainable,
// it also adds dyᵀ·x to the weight gradient; otherwise the forward input x is not read.
func (l *sublayers) linearBackwardInto(dx, dy, x engine.Tensor, w projection, accumulate bool) {
	if w.trainable() {
		l.trainer.LinearWeightGradient(w.grad, dy, x)
	}
	l.eng.LinearBackward(dx, dy, w.weight, accumulate)
}
