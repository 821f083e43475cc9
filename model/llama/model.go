// Package llama implements the decoder-only models Llama (Touvron et al., 2023), Qwen2 and Qwen3
// for package nn. It matches the causal language models of Transformers without dropout.
//
//	layer:   x = x + o(attention(rope(qkv(norm(x)))))     Qwen3 normalizes q and k before RoPE
//	         x = x + down(silu(gate(norm(x))) ∘ up(norm(x)))
//
// An example is its prompt, its source and its target, at consecutive positions. Under causal
// attention, the keys and values of a token do not depend on later ones, so examples with a
// common prefix share them: see common_prefix.go for training and generate.go for inference.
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
	common     commonPrefix
	examples   trace
	final      nn.NormSaved
	outputRows []int32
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
	x := nn.Stream{X: ws.Tensor(engine.Wide, len(b.ids), m.cfg.Dim)}
	t := trace{b, make([]layerSaved, len(m.layers))}
	m.Engine.EmbedForward(x.X, m.embed, b.prompt, ws.Index(b.ids))

	for i := range m.layers {
		m.Poll()
		if train == nil {
			ws = m.LayerSpace(i, false)
		}
		x, t.saved[i].attention = m.attentionForward(ws, i, b, x)
		x, t.saved[i].ff = m.FeedForwardForward(ws, &m.layers[i].ff, x)
	}

	return x, t
}

// backward backpropagates dx through the layers, in place. See attentionBackward for visit.
func (m *network) backward(t trace, dx engine.Tensor, visit func(layer int, dkeys engine.Tensor)) {
	g := nn.Gradient{Sum: dx, Operand: dx}
	for i := range slices.Backward(m.layers) {
		m.Poll()
		g = m.FeedForwardBackward(&m.layers[i].ff, &t.saved[i].ff, g)
		g = m.attentionBackward(i, t.batch, &t.saved[i].attention, g, visit)
	}
}

// finalNorm normalizes some rows of the stream into scratch memory.
func (m *network) finalNorm(x nn.Stream, rows []int32) nn.NormSaved {
	m.Tmp.Reset()
	n := len(rows)
	d := m.cfg.Dim
	index := m.Tmp.Index(rows)
	selected := nn.Stream{X: m.Tmp.Tensor(engine.Wide, n, d), Delta: m.Tmp.Tensor(engine.Wide, n, d)}
	m.Engine.GatherRows(selected.X, x.X, index)
	m.Engine.GatherRows(selected.Delta, x.Delta, index)
	return m.FinalNorm(m.Batch, m.Tmp.Tensor(engine.Narrow, n, d), selected, m.norm)
}

// Head implements nn.Generator.
func (m *network) Head() *nn.Linear { return m.head }

// Forward implements nn.Generator.
func (m *network) Forward(in *nn.Input, pairs []nn.Pair) engine.Tensor {
	m.Part("decoder forward")
	b := &batch{context: m.common.keys}
	var rows []int32
	for _, p := range pairs {
		source := p.Source[len(in.Prompt.CommonPrefix):]
		run := m.add(b, engine.Span{Len: m.common.length}, source, p.UnmaskedTarget()[:len(p.Target)-1])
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
	m.examples = t
	m.final = m.finalNorm(x, rows)
	m.outputRows = rows

	return m.final.Y
}

// Backward implements nn.Generator.
func (m *network) Backward(_ *nn.Input, dhidden engine.Tensor) {
	m.Part("decoder backward")
	b := m.examples.batch
	m.Examples = b.spec.Q
	m.Tmp.Reset()
	dselected := m.Zeros(m.Tmp, dhidden.Rows(), m.cfg.Dim)
	dx := m.Zeros(m.Batch, len(b.ids), m.cfg.Dim)
	m.NormBackward(dselected, dhidden, m.final, m.norm)
	m.Engine.ScatterRows(dx, dselected, m.Tmp.Index(m.outputRows))

	// Each example has its own copy of the common prefix's keys, so examples are summed in order.
	to := make([]int32, len(b.contextRows))
	for i, keys := range b.spec.KV {
		copy(to[keys.Start:], nn.AppendComplemented(nil, m.common.gradRows(m.MicroBatch[i])))
	}

	index := m.Batch.Index(to)
	m.backward(m.examples, dx, func(layer int, dkeys engine.Tensor) {
		if m.common.length > 0 {
			m.Engine.EmbedBackward(m.common.grads[layer], dkeys, index)
		}
	})
}

const noHead = "llama: package nn rejects heads on decoder-only models"

// Encode implements nn.Network. It is never called.
func (*network) Encode(*nn.Input) engine.Tensor { panic(noHead) }

// EncodeBackward implements nn.Network. It is never called.
func (*network) EncodeBackward(*nn.Input, engine.Tensor) { panic(noHead) }

// Group implements nn.Generator.
func (*network) Group(int, nn.Pair) int { return 0 }

// Elems implements nn.Network. It omits the activations of the prompt, which all pairs share, and
// counts the common prefix for each pair.
func (m *network) Elems(c int, p nn.Pair, mode nn.Mode) int {
	cfg := &m.cfg
	d := cfg.Dim
	qkv := cfg.inner() + 2*cfg.kv()

	layer := 2*d + qkv + cfg.inner() + cfg.Heads + 2*cfg.FF + 2
	if cfg.normalizesQK() {
		layer += qkv + cfg.Heads + cfg.KVHeads
	}

	layers := 2 // In inference, only two layers are live at a time.
	if mode.Train {
		layers = cfg.Layers
		if mode.LoRA {
			layer += 2*d + cfg.FF
		}
	}

	perKey := 4*cfg.kv() + 2*cfg.inner() // the keys and values, their gradient and its terms
	scratch := d + max(3*cfg.FF, cfg.inner()+2*qkv+perKey)
	tokens := len(p.Source) + len(p.Target)
	labels := len(p.Labels())
	logits := nn.LogitRows(labels, cfg.VocabSize)*cfg.VocabSize + labels*(2*d+3)
	perToken := layers*layer + 3*d + cfg.HeadDim + scratch
	return tokens*perToken + c*perKey + logits
}
