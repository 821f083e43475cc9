// Package bert implements the encoders BERT (Devlin et al., 2019), RoBERTa, XLM-RoBERTa and MPNet
// for package nn. It matches the base models of Transformers without dropout.
//
// Sublayers are post-norm, and all linear layers have biases:
//
//	embeddings:  x = norm(word + position + token type)
//	layer:       x = norm(x + o(attention(qkv(x))))     MPNet adds a relative position bias
//	             x = norm(x + down(gelu(up(x))))
//
// Prompt vectors replace word embeddings. They all have the position of the first token and type 0,
// so a prompt neither shifts the tokens nor counts toward the maximum length.
package bert

import (
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// network implements nn.Network.
type network struct {
	*nn.Pass
	cfg Config

	words, positions engine.Table // see loadPositions
	norm             layerNorm
	layers           []layer

	// The backward pass needs these results of a training pass.
	segments nn.Segments
	embedded nn.NormSaved
	saved    []layerSaved

	wordIDs, positionIDs []int32 // reused host buffers
}

type layerNorm struct {
	weight engine.NormWeight
	bias   engine.Table
}

type layer struct {
	attention                 nn.SelfAttention
	up, down                  *nn.Linear
	attentionNorm, outputNorm layerNorm
}

// layerSaved holds the activations for a layer's backward pass. X of a norm is its centered input.
type layerSaved struct {
	x         engine.Tensor // [n, d]: the layer's input
	attention nn.AttentionSaved
	attended  nn.NormSaved
	hidden    engine.Tensor // [n, d_ff]: the input of GELU
	activated engine.Tensor // [n, d_ff]: its output; valid only if down is trainable
	output    nn.NormSaved
}

// Encode implements nn.Network.
func (m *network) Encode(in *nn.Input) engine.Tensor {
	segments := m.Segments(engine.SegmentSpec{Q: in.Spans, KV: in.Spans}, in.Prefixes)
	embedded := m.embed(in)
	x := embedded.Y
	for i := range m.layers {
		m.Poll()
		w := &m.layers[i]
		s := &m.saved[i]
		ws := m.LayerSpace(i, in.Train)
		m.Tmp.Reset()
		s.x = x
		s.attention.QKV = m.Linear(ws, engine.Narrow, x, w.attention.QKV)
		delta := m.SelfAttend(ws, &w.attention, &s.attention, segments)
		s.attended = m.addNorm(ws, x, delta, w.attentionNorm)

		m.Tmp.Reset()
		x = s.attended.Y
		s.hidden = m.Linear(ws, engine.Narrow, x, w.up)
		s.activated = s.hidden
		if in.Train {
			s.activated = m.InputSpace(ws, w.down).Tensor(engine.Narrow, x.Rows(), m.cfg.FF)
		}
		m.Engine.GELUForward(s.activated, s.hidden)
		delta = m.Output(s.activated, w.down)
		s.output = m.addNorm(ws, x, delta, w.outputNorm)
		x = s.output.Y
	}

	m.segments = segments
	m.embedded = embedded
	return x
}

// embed returns the input of the first layer.
func (m *network) embed(in *nn.Input) nn.NormSaved {
	c := &m.cfg
	m.wordIDs = m.wordIDs[:0]
	m.positionIDs = m.positionIDs[:0]

	for _, span := range in.Spans {
		next := c.firstPosition()
		for _, id := range in.IDs[span.Start:][:span.Len] {
			position := next
			if id >= 0 {
				second := id&tokenizer.SecondType != 0
				id &^= tokenizer.SecondType
				if c.ModelType != "bert" && int(id) == c.Pad {
					position = c.Pad // As in Transformers, a padding token in the text is not counted.
				} else {
					next++
				}
				if second {
					position += c.Positions
				}
			}

			m.wordIDs = append(m.wordIDs, id)
			m.positionIDs = append(m.positionIDs, int32(position))
		}
	}

	words := m.Tmp.Tensor(engine.Wide, len(in.IDs), c.Dim)
	positions := m.Tmp.Tensor(engine.Wide, len(in.IDs), c.Dim)
	m.Engine.EmbedForward(words, m.words, in.Prompt.X, m.Tmp.Index(m.wordIDs))
	m.Engine.EmbedForward(positions, m.positions, nil, m.Tmp.Index(m.positionIDs))
	return m.addNorm(m.Batch, words, positions, m.norm)
}

// addNorm computes norm(x + delta) in ws.
func (m *network) addNorm(ws engine.Workspace, x, delta engine.Tensor, w layerNorm) nn.NormSaved {
	n := x.Rows()
	d := x.Cols()
	s := nn.NormSaved{X: ws.Tensor(engine.Wide, n, d), R: ws.Tensor(engine.Wide, n, 1), Y: ws.Tensor(engine.Wide, n, d)}
	m.Engine.LayerNormForward(s.Y, s.X, s.R, x, delta, w.weight, w.bias, m.cfg.Eps)
	return s
}

// EncodeBackward implements nn.Network. It overwrites dx with the gradient at each norm's input, to
// which the sublayer then adds its own.
func (m *network) EncodeBackward(in *nn.Input, dx engine.Tensor) {
	for i := len(m.layers) - 1; i >= 0; i-- {
		m.Poll()
		w := &m.layers[i]
		s := &m.saved[i]
		m.Tmp.Reset()
		m.Engine.LayerNormBackward(dx, dx, s.output.X, s.output.R, w.outputNorm.weight)
		dhidden := m.LinearBackward(engine.Narrow, dx, s.activated, w.down)
		m.Engine.GELUBackward(dhidden, dhidden, s.hidden)
		m.LinearBackwardInto(dx, dhidden, s.attended.Y, w.up, true)

		m.Engine.LayerNormBackward(dx, dx, s.attended.X, s.attended.R, w.attentionNorm.weight)
		dqkv := m.SelfAttendBackward(&w.attention, &s.attention, dx, m.segments)
		m.LinearBackwardInto(dx, dqkv, s.x, w.attention.QKV, true)
	}
	if in.Prompt.DX != nil {
		m.Engine.LayerNormBackward(dx, dx, m.embedded.X, m.embedded.R, m.norm.weight)
		m.Engine.EmbedBackward(in.Prompt.DX, dx, m.Batch.Index(in.GradientIDs))
	}
}

// Elems implements nn.Network.
func (m *network) Elems(c int, p nn.Pair, mode nn.Mode) int {
	d := m.cfg.Dim
	f := m.cfg.FF
	layer := 8*d + f + m.cfg.Heads + 2
	layers := 2 // In inference, only two layers are live at a time.
	if mode.Train {
		layers = m.cfg.Layers
		if mode.LoRA {
			layer += f
		}
	}
	perRow := layers*layer + 5*d + max(f, 4*d)
	return (c + len(p.Source)) * perRow
}
