package t5

import (
	"math"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

type decoderSaved struct {
	self  nn.AttentionSaved
	cross crossSaved
	ff    nn.FeedForwardSaved
}

// decoderForward runs the decoder over whole targets (teacher forcing) and returns the final
// hidden states at all target positions. With train set it saves the operands of decoderBackward.
func (m *network) decoderForward(in *decoderInput, train bool) engine.Tensor {
	m.Part("decoder forward")
	x := m.Batch.Tensor(engine.Wide, in.ids.Len(), m.cfg.DModel)
	m.Engine.EmbedForward(x, m.embed, nil, in.ids)

	s := nn.Stream{X: x}
	for i := range m.decoder {
		m.Poll()
		layer := &m.decoder[i]
		saved := &m.savedDecoder[i]
		ws := m.LayerSpace(i, train)
		s, saved.self = m.SelfAttentionForward(ws, &layer.self, s, in.self)
		s, saved.cross = m.crossAttentionForward(ws, &layer.cross, s, &in.cross, nil)
		s, saved.ff = m.FeedForwardForward(ws, &layer.ff, s)
	}

	in.final = m.finalNorm(s, train)
	return in.final.Y
}

// finalNorm turns the decoder's stream into the input of the head.
func (m *network) finalNorm(s nn.Stream, train bool) nn.NormSaved {
	m.Poll()
	m.Tmp.Reset()
	y := m.InputSpace(m.Batch, m.head).Tensor(engine.Narrow, s.X.Rows(), m.cfg.DModel)
	saved := m.FinalNorm(m.LayerSpace(len(m.decoder), train), y, s, m.decoderNorm)
	if m.cfg.ScaleOutput {
		m.Engine.Scale(y, m.cfg.outputScale())
	}
	return saved
}

func (c Config) outputScale() float64 { return 1 / math.Sqrt(float64(c.DModel)) }

// decoderBackward returns the gradient [ne, d_model] of the encoder's output for the gradient
// dy of the final hidden states, or nil if nothing in the encoder is trained.
func (m *network) decoderBackward(in *decoderInput, source *nn.Input, dy engine.Tensor) (denc engine.Tensor) {
	m.Examples = in.spans
	m.Tmp.Reset()
	if m.trainsEncoder(source) {
		denc = m.Zeros(m.Batch, in.sourceRows, m.cfg.DModel)
	}

	if m.cfg.ScaleOutput {
		m.Engine.Scale(dy, m.cfg.outputScale())
	}

	dx := m.NormBackward(m.Zeros(m.Batch, dy.Rows(), m.cfg.DModel), dy, in.final, m.decoderNorm)
	for i := len(m.decoder) - 1; i >= 0; i-- {
		m.Poll()
		layer := &m.decoder[i]
		saved := &m.savedDecoder[i]
		dx = m.FeedForwardBackward(&layer.ff, &saved.ff, dx)
		// In a frozen model without a prefix, nothing before the first cross-attention needs a gradient.
		needInputGrad := i > 0 || m.Trainer != nil || source.Prefixes != nil
		dx = m.crossAttentionBackward(&layer.cross, &saved.cross, dx, denc, &in.cross, source.Spans, needInputGrad)
		if needInputGrad {
			dx = m.SelfAttentionBackward(&layer.self, &saved.self, dx, in.self)
		}
	}

	if m.embedGrad != nil {
		m.Engine.EmbedBackward(m.embedGrad, dx.Sum, in.tableRows)
	}
	m.Examples = source.Spans
	return denc
}
