// Package t5 implements T5 v1.0 and v1.1 (Raffel et al., 2020) with a soft prompt: the forward
// pass, backpropagation and generation. It matches Transformers' modeling_t5.py without dropout.
//
// The encoder input of an example is c prompt rows followed by the embedded source. A batch is one
// ragged matrix without padding; only attention needs the example boundaries (see package engine).
//
// # Computation
//
// Sublayers are pre-norm, and each residual addition is fused into the next norm:
//
//	encoder layer:  x += o(attention(qkv(norm(x))))      relative bias, bidirectional
//	                x += wo(act(wi(norm(x))))
//	decoder layer:  x += o(attention(qkv(norm(x))))      relative bias, causal
//	                x += o(attention(q(norm(x)), kv(encoder output)))
//	                x += wo(act(wi(norm(x))))
//	loss:           cross-entropy of head(norm(x)) against the target
//
// For short targets, cross-attention uses weight absorption. Because q·(W_k·enc) = (W_kᵀ·q)·enc,
// W_k can be applied to the few queries, and W_v to the attention output, instead of to every
// encoder position. The result is the same in exact arithmetic.
//
// With frozen weights, the backward pass needs no inputs of linear layers and computes only the
// prompt gradient. [Trainer] attaches gradient accumulators to the weights and runs the same code
// for full fine-tuning. [Model.AdapterLossGrad] does the same for LoRA factors, and can replace the
// decoder with a classification head.
package t5

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
)

// Pair is one example: token ids of the source and of the target, both ending with </s>.
type Pair struct {
	Source, Target []int32
	// Choices, if set, holds the only outputs that Evaluate considers. Each ends with </s>.
	Choices [][]int32
}

// Model is a T5 loaded into an engine. It reuses memory across calls and is not safe for concurrent
// use.
type Model struct {
	cfg Config
	eng engine.Engine

	passState
	plan planner
	lora loraState

	embed       engine.Table
	embedGrad   engine.Tensor // [vocab, d_model] gradient accumulator; nil if the table is frozen
	encoder     []encoderLayer
	encoderNorm rmsNorm
	decoder     []decoderLayer
	decoderNorm rmsNorm
	head        projection

	grads engine.Workspace // gradients of the residual streams
	cache engine.Workspace // the session of Infer and Evaluate

	savedEncoder []encoderSaved
	savedDecoder []decoderSaved
}

// passState holds the buffers of a forward pass. A Session swaps it out to preempt the pass.
type passState struct {
	ops      sublayers
	host     batchBuilder
	promptIn promptInput
	yield    func() // see Session.Step

	// Each workspace holds tensors with the same lifetime.
	call   engine.Workspace    // the prompt and its gradients, kept across passes
	batch  engine.Workspace    // inputs, indexes and encoder output of one pass
	layers [2]engine.Workspace // see layerSpace
}

func newPassState(m *Model) passState {
	eng, batch := m.eng, m.eng.NewWorkspace()
	return passState{
		ops:    sublayers{cfg: m.cfg, eng: eng, tmp: eng.NewWorkspace(), pending: eng.NewWorkspace()},
		host:   batchBuilder{cfg: m.cfg, plan: &m.plan, batch: batch},
		call:   eng.NewWorkspace(),
		batch:  batch,
		layers: [2]engine.Workspace{eng.NewWorkspace(), eng.NewWorkspace()},
	}
}

// Options configures a Model. The zero value enables all optimizations and sets no memory limit.
type Options struct {
	// MaxElems is the approximate limit on activation elements per pass, or 0 for no limit. Larger
	// batches are split into passes of at least one example, which does not affect results.
	MaxElems int
	// NoAbsorption disables weight absorption, so cross-attention always projects the encoder
	// output to keys and values.
	NoAbsorption bool
	// NoFirstLayer disables sharing the first encoder layer's QKV projection between equal input
	// rows.
	NoFirstLayer bool
	// Interrupted, if set, is polled before each layer. If it returns true, the current call fails
	// with ErrInterrupted.
	Interrupted func() bool
}

// New loads a T5 into eng.
func New(eng engine.Engine, cfg Config, w Weights, opt Options) (*Model, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if opt.MaxElems < 0 {
		return nil, fmt.Errorf("MaxElems is %d, want 0 or more", opt.MaxElems)
	}
	m := &Model{
		cfg:          cfg,
		eng:          eng,
		plan:         planner{cfg: cfg, opt: opt},
		cache:        eng.NewWorkspace(),
		grads:        eng.NewWorkspace(),
		savedEncoder: make([]encoderSaved, cfg.NumLayers),
		savedDecoder: make([]decoderSaved, cfg.NumDecoderLayers),
	}
	m.passState = newPassState(m)
	l := &loader{eng: eng, cfg: cfg, opt: opt, w: w}
	m.embed, m.head = l.embedding()
	for i := range cfg.NumLayers {
		p := fmt.Sprintf("encoder.block.%d.layer.", i)
		m.encoder = append(m.encoder, encoderLayer{self: l.selfAttention(p + "0."), ff: l.feedForward(p + "1.")})
		m.encoder[i].self.bias = l.bias("encoder", i, m.encoder[0].self.bias)
	}
	m.encoderNorm = l.norm("encoder.final_layer_norm.weight")
	for i := range cfg.NumDecoderLayers {
		p := fmt.Sprintf("decoder.block.%d.layer.", i)
		m.decoder = append(m.decoder, decoderLayer{
			self:  l.selfAttention(p + "0."),
			cross: l.crossAttention(p + "1."),
			ff:    l.feedForward(p + "2."),
		})
		m.decoder[i].self.bias = l.bias("decoder", i, m.decoder[0].self.bias)
	}
	m.decoderNorm = l.norm("decoder.final_layer_norm.weight")
	if l.err != nil {
		return nil, l.err
	}
	m.lora = loraState{modules: indexModules(m), base: opt}
	return m, nil
}

// Config returns the architecture.
func (m *Model) Config() Config { return m.cfg }

// layerSpace returns the workspace for the activations of layer i. Training keeps them for the
// backward pass; inference alternates between two workspaces.
func (m *Model) layerSpace(i int, train bool) engine.Workspace {
	if train {
		return m.layers[0]
	}
	ws := m.layers[i%2]
	ws.Reset()
	return ws
}

// part announces the next phase to a profiling engine.
func (m *Model) part(name string) {
	if o, ok := m.eng.(engine.Observer); ok {
		o.Part(name)
	}
}
