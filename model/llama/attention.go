package llama

import (
	"math"
	"slices"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// attention is a grouped-query attention sublayer (Ainslie et al., 2023). Each op covers all heads.
type attention struct {
	norm         nn.RMSNorm
	qkv, o       *nn.Linear
	qNorm, kNorm nn.RMSNorm // only if Config.normalizesQK
}

// attentionSaved holds the activations for the backward pass.
type attentionSaved struct {
	norm nn.NormSaved
	// With QK normalization, projected is its input, and qr [n, heads] and kr [n, KV heads] are its
	// statistics.
	projected, qr, kr engine.Tensor
	qkv               engine.Tensor // [n, inner + 2·kv]: after rotation and scaling
	out, lse          engine.Tensor // [n, inner] and [n, heads]
}

// heads returns a view of n heads of t that is valid until the sublayer ends.
func (m *network) heads(t engine.Tensor, first, n int) engine.Tensor {
	return m.Tmp.View(t, 0, t.Rows(), first*m.cfg.HeadDim, n*m.cfg.HeadDim)
}

// keysAndValues returns the columns of a QKV tensor that follow the queries.
func (m *network) keysAndValues(qkv engine.Tensor) engine.Tensor {
	return m.heads(qkv, m.cfg.Heads, 2*m.cfg.KVHeads)
}

// split returns the keys and the values of a tensor [n, 2·kv].
func (m *network) split(keys engine.Tensor) (k, v engine.Tensor) {
	return m.heads(keys, 0, m.cfg.KVHeads), m.heads(keys, m.cfg.KVHeads, m.cfg.KVHeads)
}

// queries returns the queries of a QKV tensor.
func (m *network) queries(qkv engine.Tensor) engine.Tensor { return m.heads(qkv, 0, m.cfg.Heads) }

// ownKeys returns the keys of a QKV tensor.
func (m *network) ownKeys(qkv engine.Tensor) engine.Tensor {
	return m.heads(qkv, m.cfg.Heads, m.cfg.KVHeads)
}

// rotate applies RoPE to the queries and keys, and scales the queries. With inverse, it is the
// backward pass of both.
func (m *network) rotate(qkv engine.Tensor, b *batch, inverse bool) {
	c := &m.cfg
	m.Engine.Rotate(m.heads(qkv, 0, c.Heads+c.KVHeads), b.rotations, inverse)
	m.Engine.Scale(m.queries(qkv), 1/math.Sqrt(float64(c.HeadDim)))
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
		s.qr = ws.Tensor(engine.Wide, n, c.Heads)
		s.kr = ws.Tensor(engine.Wide, n, c.KVHeads)
		s.qkv = ws.Tensor(engine.Narrow, n, s.projected.Cols())
		m.Engine.GatherRows(s.qkv, s.projected, b.all)
		m.Engine.NormForward(m.queries(s.qkv), s.qr, m.queries(s.projected), w.qNorm.Weight, w.qNorm.Eps)
		m.Engine.NormForward(m.ownKeys(s.qkv), s.kr, m.ownKeys(s.projected), w.kNorm.Weight, w.kNorm.Eps)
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
	k, v := m.split(keys)
	m.Engine.AttentionForward(s.out, s.lse, m.queries(s.qkv), k, v, b.segments, nil, c.Heads)

	return nn.Stream{X: s.norm.X, Delta: m.Output(s.out, w.o)}, s
}

// attentionBackward backpropagates dx through the sublayer, in place. visit may read or add to
// the gradient [key rows, 2·kv] of the keys and values that the layer attended to.
func (m *network) attentionBackward(
	layer int, b *batch, s *attentionSaved, dx nn.Gradient, visit func(layer int, dkeys engine.Tensor),
) nn.Gradient {
	m.Tmp.Reset()
	c := &m.cfg
	w := &m.layers[layer].attention
	n := len(b.ids)

	dout := m.LinearBackward(engine.Narrow, dx.Operand, s.out, w.o)
	keys := m.keys(b, layer, m.keysAndValues(s.qkv))
	dqkv := m.Tmp.Tensor(engine.Narrow, n, s.qkv.Cols())

	// Each query head of a group contributes one term to the gradient of its keys and values.
	groupSize := c.Heads / c.KVHeads
	terms := m.Tmp.Tensor(engine.Narrow, groupSize*keys.Rows(), keys.Cols())
	k, v := m.split(keys)
	dk, dv := m.split(terms)
	m.Engine.AttentionBackward(m.queries(dqkv), dk, dv, dout, s.out, s.lse, m.queries(s.qkv), k, v,
		b.segments, nil, c.Heads)

	dkeys := m.Zeros(m.Tmp, keys.Rows(), keys.Cols())
	rows := slices.Repeat(nn.AppendComplemented(nil, engine.Span{Len: keys.Rows()}), groupSize)
	m.Engine.EmbedBackward(dkeys, terms, m.Tmp.Index(rows))

	visit(layer, dkeys)
	m.Engine.GatherRows(m.keysAndValues(dqkv), dkeys, b.ownIndex)
	m.rotate(dqkv, b, true)

	if c.normalizesQK() {
		normalized := c.Heads + c.KVHeads
		dprojected := m.Zeros(m.Tmp, n, dqkv.Cols())
		m.Engine.NormBackward(m.queries(dprojected), m.queries(dqkv), m.queries(s.projected), s.qr, w.qNorm.Weight)
		m.Engine.NormBackward(m.ownKeys(dprojected), m.ownKeys(dqkv), m.ownKeys(s.projected), s.kr, w.kNorm.Weight)
		m.Engine.GatherRows(m.heads(dqkv, 0, normalized), m.heads(dprojected, 0, normalized), b.all)
	}
	dy := m.LinearBackward(engine.Wide, dqkv, s.norm.Y, w.qkv)
	return m.NormBackward(dx.Sum, dy, s.norm, w.norm)
}
