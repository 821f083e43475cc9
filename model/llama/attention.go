package llama

import (
	"math"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// attention is a grouped-query attention sublayer (Ainslie et al., 2023). It calls the engine once
// per query head, so the heads of a group share their keys and values without copies.
type attention struct {
	norm         nn.RMSNorm
	qkv, o       *nn.Linear
	qNorm, kNorm nn.RMSNorm // only if Config.normalizesQK
}

// attentionSaved holds the activations for the backward pass.
type attentionSaved struct {
	norm nn.NormSaved
	// With QK normalization, projected is its input, and r [n, heads + KV heads] its statistics.
	projected, r engine.Tensor
	qkv          engine.Tensor // [n, inner + 2·kv]: after rotation and scaling
	out, lse     engine.Tensor // [n, inner] and [n, heads]
}

// heads returns a view of n heads of t that is valid until the sublayer ends.
func (m *network) heads(t engine.Tensor, first, n int) engine.Tensor {
	return m.Tmp.View(t, 0, t.Rows(), first*m.cfg.HeadDim, n*m.cfg.HeadDim)
}

func (m *network) column(t engine.Tensor, i int) engine.Tensor {
	return m.Tmp.View(t, 0, t.Rows(), i, 1)
}

// keysAndValues returns the columns of a QKV tensor that follow the queries.
func (m *network) keysAndValues(qkv engine.Tensor) engine.Tensor {
	return m.heads(qkv, m.cfg.Heads, 2*m.cfg.KVHeads)
}

// forHead returns the keys and the values that a query head uses, from a tensor [n, 2·kv].
func (m *network) forHead(keys engine.Tensor, head int) (k, v engine.Tensor) {
	group := head / (m.cfg.Heads / m.cfg.KVHeads)
	return m.heads(keys, group, 1), m.heads(keys, m.cfg.KVHeads+group, 1)
}

// headNorm returns the norm of the i-th head of the queries and keys.
func (m *network) headNorm(w *attention, i int) nn.RMSNorm {
	if i < m.cfg.Heads {
		return w.qNorm
	}
	return w.kNorm
}

// rotate applies RoPE to the queries and keys, and scales the queries. With inverse, it is the
// backward pass of both.
func (m *network) rotate(qkv engine.Tensor, b *batch, inverse bool) {
	c := &m.cfg
	m.Engine.Rotate(m.heads(qkv, 0, c.Heads+c.KVHeads), b.rotations, inverse)
	m.Engine.Scale(m.heads(qkv, 0, c.Heads), 1/math.Sqrt(float64(c.HeadDim)))
}

// attentionForward computes x + o(attention(rope(qkv(norm(x))))).
func (m *network) attentionForward(ws engine.Workspace, layer int, b *batch, x nn.Stream) (nn.Stream, attentionSaved) {
	m.Tmp.Reset()
	c := &m.cfg
	w := &m.layers[layer].attention
	n := len(b.ids)
	s := attentionSaved{norm: m.Norm(ws, x, w.norm, w.qkv)}

	if c.normalizesQK() {
		s.projected = m.Linear(ws, engine.Wide, s.norm.Y, w.qkv)
		s.r = ws.Tensor(engine.Wide, n, c.Heads+c.KVHeads)
		s.qkv = ws.Tensor(engine.Narrow, n, s.projected.Cols())
		m.Engine.GatherRows(s.qkv, s.projected, b.all)
		for i := range c.Heads + c.KVHeads {
			g := m.headNorm(w, i)
			m.Engine.NormForward(m.heads(s.qkv, i, 1), m.column(s.r, i), m.heads(s.projected, i, 1), g.Weight, g.Eps)
		}
	} else {
		s.qkv = m.Linear(ws, engine.Narrow, s.norm.Y, w.qkv)
	}

	m.rotate(s.qkv, b, false)

	keys := m.keys(b, layer, m.keysAndValues(s.qkv))
	if b.keep != nil {
		b.keep(keys)
	}

	s.out = ws.Tensor(engine.Narrow, n, c.inner())
	s.lse = ws.Tensor(engine.Wide, n, c.Heads)
	for h := range c.Heads {
		k, v := m.forHead(keys, h)
		m.Engine.AttentionForward(m.heads(s.out, h, 1), m.column(s.lse, h), m.heads(s.qkv, h, 1), k, v,
			b.segments, nil, 1)
	}

	return nn.Stream{X: s.norm.X, Delta: m.Output(s.out, w.o)}, s
}

// attentionBackward backpropagates dx through the sublayer, in place. visit may read or add to
// the gradient [key rows, 2·kv] of the keys and values that the layer attended to.
func (m *network) attentionBackward(
	layer int, b *batch, s *attentionSaved, dx engine.Tensor, visit func(layer int, dkeys engine.Tensor),
) {
	m.Tmp.Reset()
	c := &m.cfg
	w := &m.layers[layer].attention
	n := len(b.ids)

	dout := m.LinearBackward(engine.Narrow, dx, s.out, w.o)
	keys := m.keys(b, layer, m.keysAndValues(s.qkv))
	dqkv := m.Tmp.Tensor(engine.Narrow, n, s.qkv.Cols())
	dkeys := m.Zeros(m.Tmp, keys.Rows(), keys.Cols())
	term := m.Tmp.Tensor(engine.Narrow, keys.Rows(), keys.Cols())
	rows := m.Tmp.Index(complemented(engine.Span{Len: keys.Rows()}))
	groupSize := c.Heads / c.KVHeads

	for member := range groupSize { // One query head of each group fills all columns of term.
		for h := member; h < c.Heads; h += groupSize {
			k, v := m.forHead(keys, h)
			dk, dv := m.forHead(term, h)
			m.Engine.AttentionBackward(m.heads(dqkv, h, 1), dk, dv, m.heads(dout, h, 1),
				m.heads(s.out, h, 1), m.column(s.lse, h), m.heads(s.qkv, h, 1), k, v, b.segments, nil, 1)
		}
		m.Engine.EmbedBackward(dkeys, term, rows)
	}

	visit(layer, dkeys)
	m.Engine.GatherRows(m.keysAndValues(dqkv), dkeys, b.ownIndex)
	m.rotate(dqkv, b, true)

	if c.normalizesQK() {
		normalized := c.Heads + c.KVHeads
		dprojected := m.Zeros(m.Tmp, n, dqkv.Cols())
		for i := range normalized {
			m.Engine.NormBackward(m.heads(dprojected, i, 1), m.heads(dqkv, i, 1), m.heads(s.projected, i, 1),
				m.column(s.r, i), m.headNorm(w, i).Weight)
		}
		m.Engine.GatherRows(m.heads(dqkv, 0, normalized), m.heads(dprojected, 0, normalized), b.all)
	}
	dy := m.LinearBackward(engine.Wide, dqkv, s.norm.Y, w.qkv)
	m.NormBackward(dx, dy, s.norm, w.norm)
}
