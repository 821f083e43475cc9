package t5

import "github.com/dptune/dpt/model/engine"

// sublayers implements the forward and backward passes of T5's residual sublayers. The same code
// serves frozen and trainable weights: a weight is trainable if it has a gradient accumulator.
type sublayers struct {
	cfg     Config
	eng     engine.Engine
	trainer engine.Trainer // the same engine; nil if all weights are frozen

	tmp     engine.Workspace // reset at the start of each sublayer
	pending engine.Workspace // holds stream.delta until the next sublayer adds it
}

// stream is the residual stream between sublayers. Its value is x + delta, where delta is the
// previous sublayer's output (nil before the first). The addition is fused into the next norm.
type stream struct{ x, delta engine.Tensor }

// normSaved holds a norm's input x [n, d_model], its reciprocal root mean squares r [n, 1] and its
// output y. The output is valid in the backward pass only if the next projection is trainable.
type normSaved struct{ x, r, y engine.Tensor }

// norm applies RMSNorm to the stream, producing the input of the projection next.
func (l *sublayers) norm(ws engine.Workspace, s stream, w rmsNorm, next projection) normSaved {
	n, d := s.x.Rows(), l.cfg.DModel
	saved := normSaved{x: s.x, y: l.inputSpace(ws, next).Tensor(engine.Narrow, n, d), r: ws.Tensor(engine.Wide, n, 1)}
	if s.delta == nil {
		l.eng.NormForward(saved.y, saved.r, s.x, w.weight, l.cfg.LayerNormEpsilon)
		return saved
	}
	saved.x = ws.Tensor(engine.Wide, n, d)
	l.eng.AddNormForward(saved.x, saved.y, saved.r, s.x, s.delta, w.weight, l.cfg.LayerNormEpsilon)
	return saved
}

// normBackward adds the gradient of the norm's input to dx, given the gradient dy of its output.
func (l *sublayers) normBackward(dx, dy engine.Tensor, s normSaved, w rmsNorm) {
	if w.grad != nil {
		l.trainer.NormWeightGradient(w.grad, dy, s.x, s.r)
	}
	l.eng.NormBackward(dx, dy, s.x, s.r, w.weight)
}

// output returns a sublayer's output x·wᵀ. It reuses the memory of the previous sublayer's output,
// which has already been added to the stream.
func (l *sublayers) output(x engine.Tensor, w projection) engine.Tensor {
	l.pending.Reset()
	return l.linear(l.pending, engine.Wide, x, w)
}

// columns returns a view of the i-th group of inner() columns of t.
func (l *sublayers) columns(ws engine.Workspace, t engine.Tensor, i int) engine.Tensor {
	inner := l.cfg.inner()
	return ws.View(t, 0, t.Rows(), i*inner, inner)
}

// attentionSaved holds the activations for attention's backward pass: q and out [nq, inner], k and
// v [nk, inner], and the log-sum-exp of the scores, logNorm [nq, heads].
type attentionSaved struct {
	norm         normSaved
	qkv          engine.Tensor // q, k and v concatenated along columns
	q, k, v      engine.Tensor
	out, logNorm engine.Tensor
}

// attend runs attention on s.q, s.k and s.v, and applies the output projection.
func (l *sublayers) attend(
	ws engine.Workspace, w *selfAttention, s *attentionSaved, seg engine.Segments,
) engine.Tensor {
	s.out = ws.Tensor(engine.Narrow, s.q.Rows(), l.cfg.inner())
	s.logNorm = ws.Tensor(engine.Wide, s.q.Rows(), l.cfg.NumHeads)
	l.eng.AttentionForward(s.out, s.logNorm, s.q, s.k, s.v, seg, w.bias, l.cfg.NumHeads)
	return l.output(s.out, w.o)
}

// selfAttend splits s.qkv into queries, keys and values, and calls attend.
func (l *sublayers) selfAttend(
	ws engine.Workspace, w *selfAttention, s *attentionSaved, seg engine.Segments,
) engine.Tensor {
	s.q, s.k, s.v = l.columns(ws, s.qkv, 0), l.columns(ws, s.qkv, 1), l.columns(ws, s.qkv, 2)
	return l.attend(ws, w, s, seg)
}

// selfAttentionForward computes x + o(attention(qkv(norm(x)))).
func (l *sublayers) selfAttentionForward(
	ws engine.Workspace, w *selfAttention, s stream, seg engine.Segments,
) (stream, attentionSaved) {
	l.tmp.Reset()
	saved := attentionSaved{norm: l.norm(ws, s, w.norm, w.qkv)}
	saved.qkv = l.linear(ws, engine.Narrow, saved.norm.y, w.qkv)
	delta := l.selfAttend(ws, w, &saved, seg)
	return stream{saved.norm.x, delta}, saved
}

// selfAttentionCached is selfAttentionForward for one new position per segment. It first stores
// the new keys and values in the given rows of the KV cache.
func (l *sublayers) selfAttentionCached(
	ws engine.Workspace, w *selfAttention, s stream, cache engine.Tensor, rows engine.Index, seg engine.Segments,
) stream {
	l.tmp.Reset()
	inner := l.cfg.inner()
	norm := l.norm(ws, s, w.norm, w.qkv)
	qkv := l.linear(l.tmp, engine.Narrow, norm.y, w.qkv)
	l.eng.ScatterRows(cache, l.tmp.View(qkv, 0, qkv.Rows(), inner, 2*inner), rows)
	saved := attentionSaved{q: l.columns(l.tmp, qkv, 0), k: l.columns(l.tmp, cache, 0), v: l.columns(l.tmp, cache, 1)}
	return stream{norm.x, l.attend(ws, w, &saved, seg)}
}

// selfAttendBackward returns d(qkv) [n, 3·inner], given the gradient dx of the sublayer's output.
func (l *sublayers) selfAttendBackward(
	w *selfAttention, s *attentionSaved, dx engine.Tensor, seg engine.Segments,
) engine.Tensor {
	l.tmp.Reset()
	dout := l.linearBackward(engine.Narrow, dx, s.out, w.o)
	if w.biasGrad != nil {
		l.trainer.AttentionBiasGradient(w.biasGrad, dout, s.out, s.logNorm, s.q, s.k, s.v, seg, w.bias, l.cfg.NumHeads)
	}
	dqkv := l.tmp.Tensor(engine.Narrow, s.qkv.Rows(), s.qkv.Cols())
	dq, dk, dv := l.columns(l.tmp, dqkv, 0), l.columns(l.tmp, dqkv, 1), l.columns(l.tmp, dqkv, 2)
	l.eng.AttentionBackward(dq, dk, dv, dout, s.out, s.logNorm, s.q, s.k, s.v, seg, w.bias, l.cfg.NumHeads)
	return dqkv
}

// selfAttentionBackward backpropagates dx through the sublayer, in place.
func (l *sublayers) selfAttentionBackward(w *selfAttention, s *attentionSaved, dx engine.Tensor, seg engine.Segments) {
	dqkv := l.selfAttendBackward(w, s, dx, seg)
	dy := l.linearBackward(engine.Wide, dqkv, s.norm.y, w.qkv)
	l.normBackward(dx, dy, s.norm, w.norm)
}

// feedForwardSaved holds the activations for the feed-forward backward pass.
type feedForwardSaved struct {
	norm     normSaved
	positive engine.Mask   // [n, d_ff]: where the ReLU's input was positive
	hidden   engine.Tensor // [n, 2·d_ff]: the input of a gated activation
	act      engine.Tensor // [n, d_ff]: the activation's output; valid only if wo is trainable
}

// feedForwardForward computes x + wo(act(wi(norm(x)))).
func (l *sublayers) feedForwardForward(ws engine.Workspace, w *feedForward, s stream) (stream, feedForwardSaved) {
	l.tmp.Reset()
	saved := feedForwardSaved{norm: l.norm(ws, s, w.norm, w.wi)}
	y, actSpace := saved.norm.y, l.inputSpace(ws, w.wo)
	if l.cfg.gated() {
		saved.hidden = l.linear(ws, engine.Narrow, y, w.wi)
		saved.act = actSpace.Tensor(engine.Narrow, y.Rows(), l.cfg.DFF)
		if l.cfg.GatedSiLU {
			l.eng.GatedSiLUForward(saved.act, saved.hidden)
		} else {
			l.eng.GatedGELUForward(saved.act, saved.hidden)
		}
	} else {
		saved.act = l.linear(actSpace, engine.Narrow, y, w.wi)
		saved.positive = ws.Mask(y.Rows(), l.cfg.DFF)
		l.eng.ReLUForward(saved.act, saved.act, saved.positive)
	}
	return stream{saved.norm.x, l.output(saved.act, w.wo)}, saved
}

// feedForwardBackward backpropagates dx through the sublayer, in place.
func (l *sublayers) feedForwardBackward(w *feedForward, s *feedForwardSaved, dx engine.Tensor) {
	l.tmp.Reset()
	var dhidden engine.Tensor
	if l.cfg.gated() {
		dact := l.linearBackward(engine.Narrow, dx, s.act, w.wo)
		dhidden = l.tmp.Tensor(engine.Narrow, s.hidden.Rows(), s.hidden.Cols())
		if l.cfg.GatedSiLU {
			l.eng.GatedSiLUBackward(dhidden, dact, s.hidden)
		} else {
			l.eng.GatedGELUBackward(dhidden, dact, s.hidden)
		}
	} else {
		dhidden = l.reluLinearBackward(dx, s.act, w.wo, s.positive)
	}
	dy := l.linearBackward(engine.Wide, dhidden, s.norm.y, w.wi)
	l.normBackward(dx, dy, s.norm, w.norm)
}
