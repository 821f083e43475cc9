// Package llama implements the decoder-only models Llama (Touvron et al., 2023), Qwen2 and Qwen3
// for package nn. It matches the causal language models of Transformers without dropout.
//
//	layer:   x = x + o(attention(rope(qkv(norm(x)))))     Qwen3 normalizes q and k before RoPE
//	         x = x + down(silu(gate(norm(x))) ∘ up(norm(x)))
//
// An example is its prompt, its source and its target, at consecutive positions. Under causal
// attention, the prompt's keys and values do not depend on the example. A training call therefore
// runs the prompt's forward pass once, and its backward pass once per micro-batch.
package llama

import (
	"slices"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// network implements nn.Generator and nn.PromptAccumulator.
type network struct {
	*nn.Pass
	cfg       Config
	rotations rotations

	embed  engine.Table
	layers []layer
	norm   nn.RMSNorm
	head   *nn.Linear

	// The backward passes need these results of training.
	prompt, examples trace
	final            nn.NormSaved
	outputRows       []int32
	promptKeys       []engine.Tensor // [c, 2·kv] for each layer
	promptGrads      []engine.Tensor // [micro-batches·c, 2·kv] for each layer
}

type layer struct {
	attention attention
	ff        nn.FeedForward
}

// trace holds a batch and the activations of its layers.
type trace struct {
	batch *batch
	saved []layerSaved
}

type layerSaved struct {
	attention attentionSaved
	ff        nn.FeedForwardSaved
}

// forward runs the layers on a batch. If train is not nil, the trace stays valid as long as that
// workspace does.
func (m *network) forward(b *batch, train engine.Workspace) (nn.Stream, trace) {
	ws := train
	if train == nil {
		ws = m.Batch
	}
	m.upload(ws, b)
	x, t := nn.Stream{X: ws.Tensor(engine.Wide, len(b.ids), m.cfg.Dim)}, trace{b, make([]layerSaved, len(m.layers))}
	m.Engine.EmbedForward(x.X, m.embed, b.prompt, ws.Index(b.ids))
	for i := range m.layers {
		if m.Poll(); train == nil {
			ws = m.LayerSpace(i, false)
		}
		x, t.saved[i].attention = m.attentionForward(ws, i, b, x)
		x, t.saved[i].ff = m.FeedForwardForward(ws, &m.layers[i].ff, x)
	}
	return x, t
}

// backward backpropagates dx through the layers, in place. See attentionBackward for visit.
func (m *network) backward(t trace, dx engine.Tensor, visit func(layer int, dkeys engine.Tensor)) {
	for i := range slices.Backward(m.layers) {
		m.Poll()
		m.FeedForwardBackward(&m.layers[i].ff, &t.saved[i].ff, dx)
		m.attentionBackward(i, t.batch, &t.saved[i].attention, dx, visit)
	}
}

// logits applies the final norm and the output projection to some rows of the stream.
func (m *network) logits(x nn.Stream, rows []int32) (engine.Tensor, nn.NormSaved) {
	m.Tmp.Reset()
	n, d, index := len(rows), m.cfg.Dim, m.Tmp.Index(rows)
	selected := nn.Stream{X: m.Tmp.Tensor(engine.Wide, n, d), Delta: m.Tmp.Tensor(engine.Wide, n, d)}
	m.Engine.GatherRows(selected.X, x.X, index)
	m.Engine.GatherRows(selected.Delta, x.Delta, index)
	final := m.FinalNorm(m.Batch, m.Tmp.Tensor(engine.Narrow, n, d), selected, m.norm)
	return m.Linear(m.Batch, engine.Wide, final.Y, m.head), final
}

// runPrompts returns each layer's keys and values for prompts, which are the consecutive spans of
// x. They are allocated like the trace; see forward.
func (m *network) runPrompts(x engine.Tensor, spans []engine.Span, train engine.Workspace) ([]engine.Tensor, trace) {
	b, all := &batch{prompt: x}, make([]engine.Tensor, len(m.layers))
	for _, span := range spans {
		m.add(b, engine.Span{}, complemented(span))
	}
	ws := train
	if train == nil {
		ws = m.Batch
	}
	b.keep = func(layer int, keys engine.Tensor) {
		all[layer] = ws.Tensor(engine.Narrow, keys.Rows(), keys.Cols())
		m.Engine.GatherRows(all[layer], keys, b.all)
	}
	_, t := m.forward(b, train)
	return all, t
}

// promptContext returns the keys and values of in.Prompt.X, or nil if there is no prompt.
func (m *network) promptContext(in *nn.Input) []engine.Tensor {
	if in.Prompt.Rows == 0 {
		return nil
	}
	if in.Train {
		return m.promptKeys
	}
	var spans []engine.Span // Prompt.X holds the distinct prompts in the order of their first use.
	for i := range in.Spans {
		if span, _ := split(in, i); span.Len > 0 && !slices.Contains(spans, span) {
			spans = append(spans, span)
		}
	}
	keys, _ := m.runPrompts(in.Prompt.X, spans, nil)
	return keys
}

// BeginPrompt implements nn.PromptAccumulator. It runs the prompt's forward pass.
func (m *network) BeginPrompt(p *nn.Prompt) {
	m.Part("prompt forward")
	m.promptKeys, m.prompt = m.runPrompts(p.X, []engine.Span{{Len: p.Rows}}, m.Call)
	m.promptGrads = m.promptGrads[:0]
	for range m.layers {
		m.promptGrads = append(m.promptGrads, m.Zeros(m.Call, p.DX.Rows(), 2*m.cfg.kv()))
	}
}

// EndPrompt implements nn.PromptAccumulator. The prompt predicts no target, so its gradient comes
// only from its keys and values.
func (m *network) EndPrompt(p *nn.Prompt) {
	m.Part("prompt backward")
	rows := m.Call.Index(complemented(engine.Span{Len: p.Rows}))
	for first := 0; first < p.DX.Rows(); first += p.Rows {
		m.backward(m.prompt, m.Call.View(p.DX, first, p.Rows, 0, m.cfg.Dim), func(layer int, dkeys engine.Tensor) {
			m.Engine.EmbedBackward(dkeys, m.Rows(m.promptGrads[layer], first, p.Rows), rows)
		})
	}
}

// Forward implements nn.Generator.
func (m *network) Forward(in *nn.Input, pairs []nn.Pair) engine.Tensor {
	m.Part("decoder forward")
	b := &batch{context: m.promptContext(in)}
	var rows []int32
	for i, p := range pairs {
		prompt, source := split(in, i)
		run := m.add(b, prompt, source, p.UnmaskedTarget()[:len(p.Target)-1])
		for j, id := range p.Target {
			if id >= 0 {
				rows = append(rows, int32(run.Start+len(source)-1+j))
			}
		}
	}
	var train engine.Workspace
	if in.Train {
		train = m.LayerSpace(0, true)
	}
	x, t := m.forward(b, train)
	logits, final := m.logits(x, rows)
	m.examples, m.final, m.outputRows = t, final, rows
	return logits
}

// Backward implements nn.Generator.
func (m *network) Backward(in *nn.Input, dlogits engine.Tensor) {
	m.Part("decoder backward")
	b := m.examples.batch
	m.Examples = b.spec.Q
	m.Tmp.Reset()
	dselected, dx := m.Zeros(m.Tmp, dlogits.Rows(), m.cfg.Dim), m.Zeros(m.Batch, len(b.ids), m.cfg.Dim)
	m.NormBackward(dselected, m.LinearBackward(engine.Wide, dlogits, nil, m.head), m.final, m.norm)
	m.Engine.ScatterRows(dx, dselected, m.Tmp.Index(m.outputRows))
	if in.Prompt.Rows == 0 {
		m.backward(m.examples, dx, nil)
		return
	}
	// Each example has its own copy of the prompt's keys, so examples are summed in order.
	to := make([]int32, len(b.contextRows))
	for i, keys := range b.spec.KV {
		copy(to[keys.Start:], in.GradientIDs[in.Spans[i].Start:][:in.Prompt.Rows])
	}
	index := m.Batch.Index(to)
	m.backward(m.examples, dx, func(layer int, dkeys engine.Tensor) {
		m.Engine.EmbedBackward(m.promptGrads[layer], dkeys, index)
	})
}

const noHead = "llama: package nn rejects heads on decoder-only models"

// Encode implements nn.Network. It is never called.
func (*network) Encode(*nn.Input) engine.Tensor { panic(noHead) }

// EncodeBackward implements nn.Network. It is never called.
func (*network) EncodeBackward(*nn.Input, engine.Tensor) { panic(noHead) }

// Group implements nn.Generator.
func (*network) Group(int, nn.Pair) int { return 0 }

// Elems implements nn.Network. It omits the activations of the prompt, which all pairs share.
func (m *network) Elems(c int, p nn.Pair, mode nn.Mode) int {
	cfg := &m.cfg
	d, qkv := cfg.Dim, cfg.inner()+2*cfg.kv()
	layer, layers := 2*d+qkv+cfg.inner()+cfg.Heads+2*cfg.FF+2, 2 // In inference, two layers are live.
	if cfg.normalizesQK() {
		layer += qkv + cfg.Heads + cfg.KVHeads
	}
	if mode.Train {
		if layers = cfg.Layers; mode.LoRA {
			layer += 2*d + cfg.FF
		}
	}
	scratch := d + max(3*cfg.FF, cfg.inner()+2*qkv+6*cfg.kv())
	tokens := len(p.Source) + len(p.Target)
	return tokens*(layers*layer+3*d+cfg.HeadDim+scratch) + c*6*cfg.kv() + len(p.Labels())*(cfg.VocabSize+d+3)
}
