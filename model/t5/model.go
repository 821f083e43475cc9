// Package t5 implements T5 v1.0 and v1.1 (Raffel et al., 2020), mT5 and UMT5 for package nn. It
// matches Transformers' modeling_t5.py without dropout.
//
// Sublayers are pre-norm, and each residual addition is fused into the next norm:
//
//	encoder layer:  x += o(attention(qkv(norm(x))))      relative bias, bidirectional
//	                x += wo(act(wi(norm(x))))
//	decoder layer:  x += o(attention(qkv(norm(x))))      relative bias, causal
//	                x += o(attention(q(norm(x)), kv(encoder output)))
//	                x += wo(act(wi(norm(x))))
//	logits:         head(norm(x))
//
// For short targets, cross-attention uses weight absorption. Because q·(W_k·enc) = (W_kᵀ·q)·enc,
// W_k can be applied to the few queries, and W_v to the attention output, instead of to every
// encoder position. The result is the same in exact arithmetic.
//
// With frozen weights, the backward pass needs no inputs of linear layers. [Trainer] attaches
// gradient accumulators to the weights and runs the same code for full fine-tuning.
package t5

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// network implements nn.Generator and nn.PromptAccumulator.
type network struct {
	*nn.Pass
	cfg  Config
	opt  nn.Options
	host batchBuilder

	embed       engine.Table
	embedGrad   engine.Tensor // [vocab, d_model] gradient accumulator; nil if the table is frozen
	encoder     []encoderLayer
	encoderNorm nn.RMSNorm
	decoder     []decoderLayer
	decoderNorm nn.RMSNorm
	head        *nn.Linear

	// The backward pass needs these results of a training pass.
	source       encoderInput
	target       decoderInput
	savedEncoder []encoderSaved
	savedDecoder []decoderSaved
	// promptQKV [micro-batches·c, 3·inner] accumulates the gradient of the prompt vectors at the
	// output of the first QKV projection; see EncodeBackward.
	promptQKV engine.Tensor
}

// Head implements nn.Generator.
func (m *network) Head() *nn.Linear { return m.head }

// Forward implements nn.Generator.
func (m *network) Forward(in *nn.Input, pairs []nn.Pair) engine.Tensor {
	enc := m.Encode(in)
	absorbed := 0
	pl := m.plan(m.HasLoRA() || in.Prefixes != nil)
	for absorbed < len(pairs) && pl.absorbs(in.Spans[absorbed].Len, len(pairs[absorbed].Target)) {
		absorbed++
	}
	m.target = m.host.decoderInput(pairs, in.Prefixes, in.Spans, absorbed, enc)
	return m.decoderForward(&m.target, in.Train)
}

// Backward implements nn.Generator.
func (m *network) Backward(in *nn.Input, dhidden engine.Tensor) {
	m.Part("decoder backward")
	denc := m.decoderBackward(&m.target, in, dhidden)
	if in.AfterDecoder != nil {
		in.AfterDecoder()
	}
	m.Part("encoder backward")
	m.EncodeBackward(in, denc)
}
