package llama

import (
	"strings"

	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/internal/gguf"
)

// ggufNames converts the tensor names of Transformers to those of llama.cpp.
var ggufNames = strings.NewReplacer(
	"model.embed_tokens", "token_embd", finalNorm, "output_norm", lmHead, "output", "model.layers", "blk",
	"input_layernorm", "attn_norm", "post_attention_layernorm", "ffn_norm",
	"self_attn.q_proj", "attn_q", "self_attn.k_proj", "attn_k", "self_attn.v_proj", "attn_v",
	"self_attn.o_proj", "attn_output", "self_attn.q_norm", "attn_q_norm", "self_attn.k_norm", "attn_k_norm",
	"mlp.gate_proj", "ffn_gate", "mlp.up_proj", "ffn_up", "mlp.down_proj", "ffn_down",
)

// GGUF implements gguf.Architecture.
func (c Config) GGUF(tensors []checkpoint.Tensor) gguf.File {
	const allFloat32 = uint32(0)
	f := gguf.File{Metadata: map[string]any{
		"general.architecture": c.ModelType, "general.file_type": allFloat32,
		c.ModelType + ".attention.layer_norm_rms_epsilon": float32(c.Eps),
		c.ModelType + ".rope.freq_base":                   float32(c.RoPE.Theta),
	}}

	for key, n := range map[string]int{
		"vocab_size": c.VocabSize, "context_length": c.Positions, "block_count": c.Layers,
		"embedding_length": c.Dim, "feed_forward_length": c.FF, "rope.dimension_count": c.HeadDim,
		"attention.head_count": c.Heads, "attention.head_count_kv": c.KVHeads,
		"attention.key_length": c.HeadDim, "attention.value_length": c.HeadDim,
	} {
		f.Metadata[c.ModelType+"."+key] = uint32(n)
	}

	for _, t := range tensors {
		if strings.HasSuffix(t.Name, ".inv_freq") {
			continue
		}
		if c.ModelType == "llama" && (strings.Contains(t.Name, "q_proj") || strings.Contains(t.Name, "k_proj")) {
			t = interleaved(t, c.HeadDim)
		}
		t.Name = ggufNames.Replace(t.Name)
		f.Tensors = append(f.Tensors, t)
	}

	if c.RoPE.Type == "llama3" { // llama.cpp divides the default frequencies by this tensor.
		factors := RoPE{Theta: c.RoPE.Theta}.frequencies(c.HeadDim)
		for i, scaled := range c.RoPE.frequencies(c.HeadDim) {
			factors[i] /= scaled
		}
		f.Tensors = append(f.Tensors, checkpoint.F32("rope_freqs.weight", []int{len(factors)}, factors))
	}

	return f
}

// interleaved reorders the rows of each head of a query or key projection. For Llama, llama.cpp
// rotates adjacent elements, whereas Transformers pairs the two halves of a head.
func interleaved(t checkpoint.Tensor, headDim int) checkpoint.Tensor {
	compute := t.Compute
	rows := t.Shape[0]
	t.Compute = func() ([]float32, error) {
		values, err := compute()
		if err != nil {
			return nil, err
		}

		out := make([]float32, 0, len(values))
		width := len(values) / rows
		for row := range rows {
			inHead := row % headDim
			headStart := row - inHead
			pair := inHead / 2
			half := inHead % 2
			source := headStart + half*headDim/2 + pair
			out = append(out, values[source*width:][:width]...)
		}
		return out, nil
	}

	return t
}
