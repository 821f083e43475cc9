package t5

import "github.com/dptune/dpt/model/engine"

type encoderSaved struct {
	self attentionSaved
	ff   feedForwardSaved
}

// encoderForward runs the encoder on in and returns its output [n, d_model], which lives in
// m.batch. With train set it saves the operands of encoderBackward.
func (m *Model) encoderForward(in *encoderInput, train bool) engine.Tensor {
	x := m.batch.Tensor(engine.Wide, in.ids.Len(), m.cfg.DModel)
	m.eng.EmbedForward(x, m.embed, in.prompt.x, in.ids)
	s := stream{x: x}
	for i := range m.encoder {
		m.checkInterrupted()
		layer, saved := &m.encoder[i], &m.savedEncoder[i]
		ws := m.layerSpace(i, train)
		if i == 0 && !m.plan.opt.NoFirstLayer {
			s, saved.self = m.firstAttentionForward(ws, &layer.self, in, x)
		} else {
			s, saved.self = m.ops.selfAttentionForward(ws, &layer.self, s, in.segments)
		}
		m.checkInterrupted()
		s, saved.ff = m.ops.feedForwardForward(ws, &layer.ff, s)
	}
	out := m.batch.Tensor(engine.Narrow, x.Rows(), m.cfg.DModel)
	in.final = m.finalNorm(out, s, m.encoderNorm, train, len(m.encoder))
	return out
}

// finalNorm normalizes the whole stream into out.
func (m *Model) finalNorm(out engine.Tensor, s stream, w rmsNorm, train bool, layer int) normSaved {
	ws := m.layerSpace(layer, train)
	n := out.Rows()
	saved := normSaved{x: ws.Tensor(engine.Wide, n, out.Cols()), r: ws.Tensor(engine.Wide, n, 1), y: out}
	m.eng.AddNormForward(saved.x, out, saved.r, s.x, s.delta, w.weight, m.cfg.LayerNormEpsilon)
	return saved
}

// firstAttentionForward is selfAttentionForward on embeddings x. Equal ids have equal queries, keys
// and values, which are computed once: the prompt's, and those of tokens that occur more than once.
func (m *Model) firstAttentionForward(
	ws engine.Workspace,
	w *selfAttention,
	in *encoderInput,
	x engine.Tensor,
) (stream, attentionSaved) {
	m.ops.tmp.Reset()
	distinct := m.ops.tmp.Tensor(engine.Wide, in.distinct.Len(), m.cfg.DModel)
	m.eng.EmbedForward(distinct, m.embed, in.prompt.x, in.distinct)
	y := m.ops.norm(m.ops.tmp, stream{x: distinct}, w.norm, w.qkv).y
	qkv := m.ops.linear(m.ops.tmp, engine.Narrow, y, w.qkv)
	saved := attentionSaved{qkv: ws.Tensor(engine.Narrow, x.Rows(), qkv.Cols())}
	m.eng.GatherRows(saved.qkv, qkv, in.place)
	return stream{x, m.ops.selfAttend(ws, w, &saved, in.segments)}, saved
}

// encoderBackward backpropagates dout [n, d_model] through the encoder and accumulates the prompt
// gradient at the given rows (see gradientRows).
//
// With frozen weights, only the prompt rows of the first layer's input need a gradient. They are
// identical in every example and the backward pass is linear, so the gradients of their QKV
// projections are summed per micro-batch, and promptGradients backpropagates each sum once.
func (m *Model) encoderBackward(in *encoderInput, rows engine.Index, dout engine.Tensor) {
	dx := m.grads.Tensor(engine.Wide, dout.Rows(), dout.Cols())
	m.eng.Zero(dx)
	m.ops.normBackward(dx, dout, in.final, m.encoderNorm)
	for i := len(m.encoder) - 1; i >= 0; i-- {
		m.checkInterrupted()
		layer, saved := &m.encoder[i], &m.savedEncoder[i]
		m.ops.feedForwardBackward(&layer.ff, &saved.ff, dx)
		if i == 0 && !m.plan.opt.NoFirstLayer {
			dqkv := m.ops.selfAttendBackward(&layer.self, &saved.self, dx, in.segments)
			m.eng.EmbedBackward(in.prompt.dqkv, dqkv, rows)
			break
		}
		m.ops.selfAttentionBackward(&layer.self, &saved.self, dx, in.segments)
	}
	if m.embedGrad != nil {
		m.eng.EmbedBackward(m.embedGrad, dx, in.tableRows)
	}
	if in.prompt.dx != nil {
		m.eng.EmbedBackward(in.prompt.dx, dx, rows)
	}
}

// promptGradients returns dP [microBatches·c, d_model] after the last pass.
func (m *Model) promptGradients(in *promptInput) engine.Tensor {
	if m.plan.opt.NoFirstLayer {
		return in.dx
	}
	m.ops.tmp.Reset()
	w := &m.encoder[0].self
	saved := m.ops.norm(m.ops.tmp, stream{x: in.x}, w.norm, w.qkv)
	dy := m.ops.linearBackward(engine.Wide, in.dqkv, nil, w.qkv)
	for start := 0; start < dy.Rows(); start += in.rows {
		dx := m.ops.tmp.View(in.dx, start, in.rows, 0, in.dx.Cols())
		m.ops.normBackward(dx, m.ops.tmp.View(dy, start, in.rows, 0, dy.Cols()), saved, w.norm)
	}
	return in.dx
}
