package t5

import "github.com/dptune/dpt/model/engine"

// crossSaved holds the activations for the cross-attention backward pass.
type crossSaved struct {
	norm normSaved
	out  engine.Tensor // [n, inner]: the input of the output projection

	absorbedQ engine.Tensor // [absorbed·heads, d_model]: queries times W_k, a row per head
	context   engine.Tensor // [absorbed·heads, d_model]: attention-weighted encoder output
	logNorm   engine.Tensor // [absorbed·heads, 1]

	rest attentionSaved
	kv   engine.Tensor // k and v concatenated along columns
}

// crossAttentionForward computes x + o(attention(q(norm(x)), kv(enc))). kv is the cached projection
// of in.rest, or nil.
func (l *sublayers) crossAttentionForward(
	ws engine.Workspace,
	w *crossAttention,
	s stream,
	in *crossInput,
	kv engine.Tensor,
) (stream, crossSaved) {
	l.tmp.Reset()
	norm := l.norm(ws, s, w.norm, w.q)
	saved := crossSaved{norm: norm}
	q := l.linear(ws, engine.Narrow, norm.y, w.q)
	out := ws.Tensor(engine.Narrow, q.Rows(), q.Cols())
	saved.out = out
	if n := in.absorbed; n > 0 {
		rows := n * l.cfg.NumHeads
		saved.absorbedQ = ws.Tensor(engine.Narrow, rows, l.cfg.DModel)
		saved.context = ws.Tensor(engine.Narrow, rows, l.cfg.DModel)
		saved.logNorm = ws.Tensor(engine.Wide, rows, 1)
		l.eng.ExpandHeads(saved.absorbedQ, l.rows(q, 0, n), w.k)
		l.eng.SharedAttentionForward(saved.context, saved.logNorm, saved.absorbedQ, in.memory, in.memorySegments)
		l.eng.ContractHeads(l.rows(out, 0, n), saved.context, w.v)
	}
	if n := q.Rows() - in.absorbed; n > 0 {
		if kv == nil {
			kv = l.linear(ws, engine.Narrow, in.rest, w.kv)
		}
		saved.kv = kv
		r := &saved.rest
		r.k, r.v = l.columns(ws, kv, 0), l.columns(ws, kv, 1)
		r.q, r.out = ws.View(q, in.absorbed, n, 0, q.Cols()), ws.View(out, in.absorbed, n, 0, q.Cols())
		r.logNorm = ws.Tensor(engine.Wide, n, l.cfg.NumHeads)
		l.eng.AttentionForward(r.out, r.logNorm, r.q, r.k, r.v, in.restSegments, nil, l.cfg.NumHeads)
	}
	return stream{norm.x, l.output(out, w.o)}, saved
}

// crossAttentionBackward accumulates into denc [ne, d_model], the gradient of the encoder output.
// If needInputGrad is set, it also backpropagates dx through the sublayer, in place.
func (l *sublayers) crossAttentionBackward(
	w *crossAttention,
	s *crossSaved,
	dx, denc engine.Tensor,
	in *crossInput,
	needInputGrad bool,
) {
	l.tmp.Reset()
	dout := l.linearBackward(engine.Narrow, dx, s.out, w.o)
	dq := l.tmp.Tensor(engine.Narrow, dout.Rows(), dout.Cols())
	memory := 0
	if n := in.absorbed; n > 0 {
		memory = in.memory.Rows()
		dgathered := l.tmp.Tensor(engine.Narrow, s.context.Rows(), s.context.Cols())
		dfolded := l.tmp.Tensor(engine.Narrow, s.absorbedQ.Rows(), s.absorbedQ.Cols())
		l.eng.ExpandHeads(dgathered, l.rows(dout, 0, n), w.v)
		l.eng.SharedAttentionBackward(dfolded, l.rows(denc, 0, memory), dgathered, s.context, s.logNorm, s.absorbedQ,
			in.memory, in.memorySegments)
		if needInputGrad {
			l.eng.ContractHeads(l.rows(dq, 0, n), dfolded, w.k)
		}
	}
	if n := dout.Rows() - in.absorbed; n > 0 {
		dkv := l.tmp.Tensor(engine.Narrow, s.kv.Rows(), s.kv.Cols())
		dk, dv := l.columns(l.tmp, dkv, 0), l.columns(l.tmp, dkv, 1)
		r := &s.rest
		l.eng.AttentionBackward(l.rows(dq, in.absorbed, n), dk, dv, l.rows(dout, in.absorbed, n), r.out, r.logNorm, r.q,
			r.k, r.v, in.restSegments, nil, l.cfg.NumHeads)
		l.linearBackwardInto(l.rows(denc, memory, dkv.Rows()), dkv, in.rest, w.kv, true)
	}
	if !needInputGrad {
		return
	}
	dy := l.linearBackward(engine.Wide, dq, s.norm.y, w.q)
	l.normBackward(dx, dy, s.norm, w.norm)
}

// rows returns a view of n rows of t that is valid until the sublayer ends.
func (l *sublayers) rows(t engine.Tensor, first, n int) engine.Tensor {
	return l.tmp.View(t, first, n, 0, t.Cols())
}
