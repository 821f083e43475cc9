package llama

import (
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// commonPrefix is what precedes the distinct tokens of all examples in a call: the per-layer
// prompts, the input prompt and the tokens that start every source. Its forward pass runs once per
// call, and its backward pass once per micro-batch.
type commonPrefix struct {
	trace                  // Its batch is nil if there are only per-layer prompts, which do not pass through layers.
	length int             // length counts prompt vectors and tokens.
	keys   []engine.Tensor // [length, 2·kv] for each layer; nil if length is 0
	grads  []engine.Tensor // [micro-batches·length, 2·kv] for each layer
}

// gradRows returns the rows of grads that belong to a micro-batch.
func (s *commonPrefix) gradRows(microBatch int) engine.Span {
	return engine.Span{Start: microBatch * s.length, Len: s.length}
}

// BeginPrompt implements nn.PromptAccumulator. It runs the common prefix's forward pass.
func (m *network) BeginPrompt(p *nn.Prompt) {
	m.Part("prompt forward")
	prefix := engine.Span{Len: p.Prefix.Len()}
	s := commonPrefix{length: prefix.Len + p.Length + len(p.CommonPrefix)}
	if p.Prefix != nil {
		for layer := range m.layers {
			m.Tmp.Reset()
			keys, _ := m.prefixKeys(m.Call, layer, p.Prefix)
			s.keys = append(s.keys, keys)
		}
	}

	if s.length > prefix.Len {
		b := &batch{prompt: p.X, context: s.keys}
		all := nn.AppendRows(nil, engine.Span{Len: s.length})
		m.add(b, prefix, nn.AppendComplemented(nil, engine.Span{Len: p.Length}), p.CommonPrefix)
		b.keep = func(keys engine.Tensor) { s.keys = append(s.keys, m.Gather(m.Call, keys, all)) }
		s.keys = nil
		_, s.trace = m.forward(b, m.Call)
		b.keep = nil
	}

	for range s.keys {
		s.grads = append(s.grads, m.Zeros(m.Call, p.MicroBatches*s.length, 2*m.cfg.kv()))
	}
	m.common = s
}

// EndPrompt implements nn.PromptAccumulator. The common prefix predicts no target, so its gradient
// comes only from its keys and values.
func (m *network) EndPrompt(p *nn.Prompt) {
	m.Part("prompt backward")
	s := &m.common
	for i := range p.MicroBatches {
		accumulated := func(layer int) engine.Tensor { return m.Rows(s.grads[layer], s.gradRows(i).Start, s.length) }
		if s.batch == nil {
			for layer := range s.grads {
				m.Tmp.Reset()
				m.prefixBackward(layer, p.Prefix, i, accumulated(layer))
			}
			continue
		}

		m.Batch.Reset()
		m.Examples = s.batch.spec.Q
		m.MicroBatch = []int{i}

		dx := m.Zeros(m.Batch, len(s.batch.ids), m.cfg.Dim)
		all := m.Batch.Index(nn.AppendComplemented(nil, s.gradRows(0)))
		m.backward(s.trace, dx, func(layer int, dkeys engine.Tensor) {
			m.Engine.EmbedBackward(dkeys, accumulated(layer), all)
			if p.Prefix != nil {
				m.prefixBackward(layer, p.Prefix, i, m.Rows(dkeys, 0, p.Prefix.Length))
			}
		})

		if p.Length > 0 {
			rows := nn.AppendRows(nil, engine.Span{Start: i * p.Length, Len: p.Length})
			m.Engine.ScatterRows(p.DX, m.Rows(dx, 0, p.Length), m.Batch.Index(rows))
		}
	}
}

// prefixKeys returns a layer's keys and values for per-layer prompts, in ws. As in PEFT's prefix
// tuning, they take the first positions but are not rotated. If the keys are normalized, r
// [length, KV heads] holds the statistics in scratch memory.
func (m *network) prefixKeys(ws engine.Workspace, layer int, x *adapter.Prefix) (keys, r engine.Tensor) {
	w := &m.layers[layer].attention
	projected := m.PrefixKeys(x, w.qkv)
	keys = m.Gather(ws, projected, nn.AppendRows(nil, engine.Span{Len: x.Length}))
	if !m.cfg.normalizesQK() || x.Layers == nil {
		return keys, nil
	}

	heads := m.cfg.KVHeads
	r = m.Tmp.Tensor(engine.Wide, x.Length, heads)
	m.Engine.NormForward(m.heads(keys, 0, heads), r, m.heads(projected, 0, heads), w.kNorm.Weight, w.kNorm.Eps)
	return keys, r
}

// prefixBackward accumulates a micro-batch's gradient dkeys of the result of prefixKeys.
func (m *network) prefixBackward(layer int, x *adapter.Prefix, microBatch int, dkeys engine.Tensor) {
	w := &m.layers[layer].attention
	heads := m.cfg.KVHeads
	if m.cfg.normalizesQK() {
		_, r := m.prefixKeys(m.Tmp, layer, x)
		projected := m.PrefixKeys(x, w.qkv)
		dprojected := m.Zeros(m.Tmp, x.Length, dkeys.Cols())
		m.Engine.NormBackward(m.heads(dprojected, 0, heads), m.heads(dkeys, 0, heads), m.heads(projected, 0, heads),
			r, w.kNorm.Weight)
		all := m.Tmp.Index(nn.AppendRows(nil, engine.Span{Len: x.Length}))
		m.Engine.GatherRows(m.heads(dprojected, heads, heads), m.heads(dkeys, heads, heads), all)
		dkeys = dprojected
	}

	m.AddPrefixGradient(w.qkv, microBatch, dkeys)
}
