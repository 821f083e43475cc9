package t5

import (
	"slices"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

type encoderSaved struct {
	self nn.AttentionSaved
	ff   nn.FeedForwardSaved
}

// sharesFirstLayer reports whether equal input rows share the first QKV projection.
func (m *network) sharesFirstLayer() bool { return !m.opt.NoFirstLayer && !m.HasLoRA() }

// trainsEncoder reports whether a backward pass through the encoder follows. It does not if only
// the decoder has a prefix.
func (m *network) trainsEncoder(in *nn.Input) bool {
	if !in.Train || in.Prefixes == nil || in.Prompt.Length > 0 {
		return in.Train
	}
	return slices.ContainsFunc(m.encoder, func(l encoderLayer) bool { return m.HasPrefix(in.Prefixes[0], l.self.QKV) })
}

// Encode implements nn.Network.
func (m *network) Encode(input *nn.Input) engine.Tensor {
	in := m.host.encoderInput(input, m.sharesFirstLayer())
	train := m.trainsEncoder(input)
	x := m.Batch.Tensor(engine.Wide, in.ids.Len(), m.cfg.DModel)
	m.Engine.EmbedForward(x, m.embed, in.prompt.X, in.ids)

	s := nn.Stream{X: x}
	for i := range m.encoder {
		m.Poll()
		layer := &m.encoder[i]
		saved := &m.savedEncoder[i]
		ws := m.LayerSpace(i, train)
		if i == 0 && m.sharesFirstLayer() {
			s, saved.self = m.firstAttentionForward(ws, &layer.self, &in, x)
		} else {
			s, saved.self = m.SelfAttentionForward(ws, &layer.self, s, in.segments)
		}
		m.Poll()
		s, saved.ff = m.FeedForwardForward(ws, &layer.ff, s)
	}

	out := m.Batch.Tensor(engine.Narrow, x.Rows(), m.cfg.DModel)
	in.final = m.FinalNorm(m.LayerSpace(len(m.encoder), train), out, s, m.encoderNorm)
	m.source = in
	return out
}

// firstAttentionForward is SelfAttentionForward on embeddings x. Equal ids have equal queries, keys
// and values, which are computed once: the prompt's, and those of tokens that occur more than once.
func (m *network) firstAttentionForward(
	ws engine.Workspace,
	w *nn.SelfAttention,
	in *encoderInput,
	x engine.Tensor,
) (nn.Stream, nn.AttentionSaved) {
	m.Tmp.Reset()
	distinct := m.Tmp.Tensor(engine.Wide, in.distinct.Len(), m.cfg.DModel)
	m.Engine.EmbedForward(distinct, m.embed, in.prompt.X, in.distinct)
	y := m.Norm(m.Tmp, nn.Stream{X: distinct}, w.Norm, w.QKV).Y
	qkv := m.Linear(m.Tmp, engine.Narrow, y, w.QKV)
	saved := nn.AttentionSaved{QKV: ws.Tensor(engine.Narrow, x.Rows(), qkv.Cols())}
	m.Engine.GatherRows(saved.QKV, qkv, in.place)
	return nn.Stream{X: x, Delta: m.SelfAttend(ws, w, &saved, in.segments)}, saved
}

// EncodeBackward implements nn.Network.
//
// With frozen weights, only the prompt vectors of the first layer's input need a gradient. They are
// identical in every example and the backward pass is linear, so the gradients of their QKV
// projections are summed per micro-batch, and EndPrompt backpropagates each sum once.
func (m *network) EncodeBackward(input *nn.Input, dout engine.Tensor) {
	if !m.trainsEncoder(input) {
		return
	}

	in := &m.source
	rows := m.Batch.Index(input.GradientIDs)
	dx := m.NormBackward(m.Zeros(m.Batch, dout.Rows(), dout.Cols()), dout, in.final, m.encoderNorm)

	for i := len(m.encoder) - 1; i >= 0; i-- {
		m.Poll()
		layer := &m.encoder[i]
		saved := &m.savedEncoder[i]
		dx = m.FeedForwardBackward(&layer.ff, &saved.ff, dx)

		if i == 0 && m.sharesFirstLayer() {
			dqkv := m.SelfAttendBackward(&layer.self, &saved.self, dx.Operand, in.segments)
			if in.prompt.DX != nil {
				m.Engine.EmbedBackward(m.promptQKV, dqkv, rows)
			}
			break
		}

		dx = m.SelfAttentionBackward(&layer.self, &saved.self, dx, in.segments)
	}

	if m.embedGrad != nil {
		m.Engine.EmbedBackward(m.embedGrad, dx.Sum, in.tableRows)
	}
	if in.prompt.DX != nil {
		m.Engine.EmbedBackward(in.prompt.DX, dx.Sum, rows)
	}
}

// BeginPrompt implements nn.PromptAccumulator.
func (m *network) BeginPrompt(in *nn.Prompt) {
	if in.DX != nil && m.sharesFirstLayer() {
		m.promptQKV = m.Zeros(m.Call, in.DX.Rows(), 3*m.cfg.inner())
	}
}

// EndPrompt implements nn.PromptAccumulator.
func (m *network) EndPrompt(in *nn.Prompt) {
	if in.DX == nil || !m.sharesFirstLayer() {
		return
	}
	m.Tmp.Reset()
	w := &m.encoder[0].self
	m.StackedNormBackward(in.DX, m.LinearBackward(engine.Wide, m.promptQKV, nil, w.QKV), in.X, w.Norm)
}
