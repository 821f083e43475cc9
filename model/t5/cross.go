package t5

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// crossSaved holds the activations for the cross-attention backward pass.
type crossSaved struct {
	norm nn.NormSaved
	out  engine.Tensor // [n, inner]: the input of the output projection

	absorbedQ engine.Tensor // [absorbed·heads, d_model]: queries times W_k, a row per head
	context   engine.Tensor // [absorbed·heads, d_model]: attention-weighted encoder output
	logNorm   engine.Tensor // [absorbed·heads, 1]

	rest nn.AttentionSaved
	kv   engine.Tensor // k and v concatenated along columns
}

// crossAttentionForward computes x + o(attention(q(norm(x)), kv(enc))). kv is the cached projection
// of in.rest, or nil.
func (m *network) crossAttentionForward(
	ws engine.Workspace,
	w *crossAttention,
	s nn.Stream,
	in *crossInput,
	kv engine.Tensor,
) (nn.Stream, crossSaved) {
	m.Tmp.Reset()
	norm := m.Norm(ws, s, w.norm, w.q)
	saved := crossSaved{norm: norm}
	q := m.Linear(ws, engine.Narrow, norm.Y, w.q)
	out := ws.Tensor(engine.Narrow, q.Rows(), q.Cols())
	saved.out = out

	if n := in.absorbed; n > 0 {
		rows := n * m.cfg.NumHeads
		saved.absorbedQ = ws.Tensor(engine.Narrow, rows, m.cfg.DModel)
		saved.context = ws.Tensor(engine.Narrow, rows, m.cfg.DModel)
		saved.logNorm = ws.Tensor(engine.Wide, rows, 1)
		m.Engine.ExpandHeads(saved.absorbedQ, m.Rows(q, 0, n), w.k)
		m.Engine.SharedAttentionForward(saved.context, saved.logNorm, saved.absorbedQ, in.memory, in.memorySegments)
		m.Engine.ContractHeads(m.Rows(out, 0, n), saved.context, w.v)
	}

	if n := q.Rows() - in.absorbed; n > 0 {
		if kv == nil {
			kv = m.Linear(ws, engine.Narrow, in.rest, w.kv)
		}
		saved.kv = kv
		r := &saved.rest
		r.K = nn.Columns(ws, kv, 0, 2)
		r.V = nn.Columns(ws, kv, 1, 2)
		r.Q = ws.View(q, in.absorbed, n, 0, q.Cols())
		r.Out = ws.View(out, in.absorbed, n, 0, q.Cols())
		r.LogNorm = ws.Tensor(engine.Wide, n, m.cfg.NumHeads)
		m.Attention(r, in.restSegments, nil, w.kv)
	}

	return nn.Stream{X: norm.X, Delta: m.Output(out, w.o)}, saved
}

// crossAttentionBackward accumulates into denc [ne, d_model], the gradient of the encoder output,
// which may be nil without absorption. If needInputGrad is set, it also backpropagates dx through
// the sublayer, in place.
func (m *network) crossAttentionBackward(
	w *crossAttention,
	s *crossSaved,
	dx nn.Gradient,
	denc engine.Tensor,
	in *crossInput,
	sources []engine.Span,
	needInputGrad bool,
) nn.Gradient {
	m.Tmp.Reset()
	dout := m.LinearBackward(engine.Narrow, dx.Operand, s.out, w.o)
	dq := m.Tmp.Tensor(engine.Narrow, dout.Rows(), dout.Cols())
	memory := 0
	if n := in.absorbed; n > 0 {
		memory = in.memory.Rows()
		dgathered := m.Tmp.Tensor(engine.Narrow, s.context.Rows(), s.context.Cols())
		dfolded := m.Tmp.Tensor(engine.Narrow, s.absorbedQ.Rows(), s.absorbedQ.Cols())
		m.Engine.ExpandHeads(dgathered, m.Rows(dout, 0, n), w.v)
		m.Engine.SharedAttentionBackward(dfolded, m.Rows(denc, 0, memory), dgathered, s.context, s.logNorm,
			s.absorbedQ, in.memory, in.memorySegments)
		if needInputGrad {
			m.Engine.ContractHeads(m.Rows(dq, 0, n), dfolded, w.k)
		}
	}

	if n := dout.Rows() - in.absorbed; n > 0 {
		dkv := m.Tmp.Tensor(engine.Narrow, s.kv.Rows(), s.kv.Cols())
		dk := nn.Columns(m.Tmp, dkv, 0, 2)
		dv := nn.Columns(m.Tmp, dkv, 1, 2)
		m.AttentionBackward(m.Rows(dq, in.absorbed, n), dk, dv, m.Rows(dout, in.absorbed, n), &s.rest,
			in.restSegments, nil, w.kv)
		if denc != nil {
			targets := m.Examples
			m.Examples = sources
			m.LinearBackwardInto(m.Rows(denc, memory, dkv.Rows()), dkv, in.rest, w.kv, true)
			m.Examples = targets
		}
	}

	if !needInputGrad {
		return dx
	}
	dy := m.LinearBackward(engine.Wide, dq, s.norm.Y, w.q)
	return m.NormBackward(dx.Sum, dy, s.norm, w.norm)
}
