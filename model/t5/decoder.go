package t5

import (
	"math"

	"github.com/dptune/dpt/model/engine"
)

type decoderSaved struct {
	self  attentionSaved
	cross crossSaved
	ff    feedForwardSaved
}

// decoderForward runs the decoder over whole targets (teacher forcing) and returns the logits [nt,
// vocab] at all target positions. With train set it saves the operands of decoderBackward.
func (m *Model) decoderForward(in *decoderInput, train bool) engine.Tensor {
	x := m.batch.Tensor(engine.Wide, in.ids.Len(), m.cfg.DModel)
	m.eng.EmbedForward(x, m.embed, nil, in.ids)
	s := stream{x: x}
	for i := range m.decoder {
		m.checkInterrupted()
		layer, saved := &m.decoder[i], &m.savedDecoder[i]
		ws := m.layerSpace(i, train)
		s, saved.self = m.ops.selfAttentionForward(ws, &layer.self, s, in.self)
		s, saved.cross = m.ops.crossAttentionForward(ws, &layer.cross, s, &in.cross, nil)
		s, saved.ff = m.ops.feedForwardForward(ws, &layer.ff, s)
	}
	logits, final := m.logits(s, train)
	in.final = final
	return logits
}

// logits normalizes the decoder's stream and projects it to the vocabulary: [n, vocab] in m.batch.
func (m *Model) logits(s stream, train bool) (engine.Tensor, normSaved) {
	m.checkInterrupted()
	m.ops.tmp.Reset()
	y := m.ops.inputSpace(m.batch, m.head).Tensor(engine.Narrow, s.x.Rows(), m.cfg.DModel)
	saved := m.finalNorm(y, s, m.decoderNorm, train, len(m.decoder))
	if m.cfg.ScaleOutput {
		m.eng.Scale(y, m.cfg.outputScale())
	}
	return m.ops.linear(m.batch, engine.Wide, y, m.head), saved
}

func (c Config) outputScale() float64 { return 1 / math.Sqrt(float64(c.DModel)) }

// decoderBackward returns the gradient [ne, d_model] of the encoder's output for the gradient
// dlogits [nt, vocab].
func (m *Model) decoderBackward(in *decoderInput, enc, dlogits engine.Tensor) engine.Tensor {
	m.ops.tmp.Reset()
	denc := m.grads.Tensor(engine.Wide, enc.Rows(), enc.Cols())
	m.eng.Zero(denc)
	dx := m.grads.Tensor(engine.Wide, dlogits.Rows(), m.cfg.DModel)
	m.eng.Zero(dx)
	dy := m.ops.linearBackward(engine.Wide, dlogits, in.final.y, m.head)
	if m.cfg.ScaleOutput {
		m.eng.Scale(dy, m.cfg.outputScale())
	}
	m.ops.normBackward(dx, dy, in.final, m.decoderNorm)
	for i := len(m.decoder) - 1; i >= 0; i-- {
		m.checkInterrupted()
		layer, saved := &m.decoder[i], &m.savedDecoder[i]
		m.ops.feedForwardBackward(&layer.ff, &saved.ff, dx)
		// In a frozen model, nothing before the first cross-attention needs a gradient.
		needInputGrad := i > 0 || m.ops.trainer != nil
		m.ops.crossAttentionBackward(&layer.cross, &saved.cross, dx, denc, &in.cross, needInputGrad)
		if needInputGrad {
			m.ops.selfAttentionBackward(&layer.self, &saved.self, dx, in.self)
		}
	}
	if m.embedGrad != nil {
		m.eng.EmbedBackward(m.embedGrad, dx, in.tableRows)
	}
	return denc
}
