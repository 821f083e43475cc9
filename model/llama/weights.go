package llama

import (
	"fmt"
	"strings"

	"github.com/dptune/dpt/model/nn"
)

const (
	embeddings = "model.embed_tokens.weight"
	finalNorm  = "model.norm"
	lmHead     = "lm_head"
)

func layerName(i int) string { return fmt.Sprintf("model.layers.%d.", i) }

// projection lists the modules that one linear layer fuses.
type projection struct {
	nn.Shape
	modules []string
}

// projections returns the QKV, output, up and down projections of a layer.
func (c Config) projections(layer int) [4]projection {
	a := layerName(layer) + "self_attn."
	m := layerName(layer) + "mlp."
	qkvBias := c.AttentionBias || c.ModelType == "qwen2"
	return [4]projection{
		{
			nn.Shape{Outs: []int{c.inner(), c.kv(), c.kv()}, In: c.Dim, Bias: qkvBias},
			[]string{a + "q_proj", a + "k_proj", a + "v_proj"},
		},
		{nn.Shape{Outs: []int{c.Dim}, In: c.inner(), Bias: c.AttentionBias}, []string{a + "o_proj"}},
		{nn.Shape{Outs: []int{c.FF, c.FF}, In: c.Dim, Bias: c.MLPBias}, []string{m + "gate_proj", m + "up_proj"}},
		{nn.Shape{Outs: []int{c.Dim}, In: c.FF, Bias: c.MLPBias}, []string{m + "down_proj"}},
	}
}

// TensorName implements nn.Architecture. No tensor belongs to a class with a head.
func (Config) TensorName(string) string { return "" }

// CheckNames implements nn.Architecture.
func (c Config) CheckNames(names []string) error {
	known := map[string]bool{embeddings: true, finalNorm + ".weight": true, lmHead + ".weight": true}
	for i := range c.Layers {
		name := layerName(i)
		known[name+"input_layernorm.weight"] = true
		known[name+"post_attention_layernorm.weight"] = true
		known[name+"self_attn.q_norm.weight"] = c.normalizesQK()
		known[name+"self_attn.k_norm.weight"] = c.normalizesQK()
		for _, p := range c.projections(i) {
			for _, module := range p.modules {
				known[module+".weight"] = true
				known[module+".bias"] = p.Bias
			}
		}
	}

	return nn.CheckNames(names, func(name string) bool {
		return known[name] || strings.HasSuffix(name, ".rotary_emb.inv_freq") // Transformers ignores it too.
	})
}

// Embeddings implements nn.Architecture.
func (c Config) Embeddings(w nn.Weights) ([]float32, error) {
	return w.Float32(embeddings, c.VocabSize, c.Dim)
}

// FeatureScale returns the RMS of the final norm weight.
func (c Config) FeatureScale(w nn.Weights) (float64, error) {
	norm, err := w.Float32(finalNorm+".weight", c.Dim)
	return nn.RMS(norm), err
}

// Load implements nn.Architecture.
func (c Config) Load(l *nn.Loader) nn.Network {
	m := &network{Pass: l.Pass, cfg: c, rotations: rotations{frequencies: c.RoPE.frequencies(c.HeadDim)}}
	m.embed = l.Table(embeddings, c.VocabSize, c.Dim)
	m.norm = l.RMSNorm(finalNorm, c.Dim, c.Eps)

	if !c.Tied || l.Weights.Has(lmHead+".weight") {
		m.head = l.Linear(nn.Shape{Out: c.VocabSize, In: c.Dim}, lmHead)
	} else if l.Err == nil {
		tied, err := l.Pass.Engine.TableLinear(m.embed)
		l.Fail(embeddings, err)
		m.head = &nn.Linear{Weight: tied}
	}

	for i := range c.Layers {
		var linear [4]*nn.Linear
		for j, p := range c.projections(i) {
			linear[j] = l.Linear(p.Shape, p.modules...)
		}

		name := layerName(i)
		a := attention{norm: l.RMSNorm(name+"input_layernorm", c.Dim, c.Eps), qkv: linear[0], o: linear[1]}
		if c.normalizesQK() {
			a.qNorm = l.RMSNorm(name+"self_attn.q_norm", c.HeadDim, c.Eps)
			a.kNorm = l.RMSNorm(name+"self_attn.k_norm", c.HeadDim, c.Eps)
		}

		m.layers = append(m.layers, layer{a, nn.FeedForward{
			Activation: nn.GatedSiLU, Norm: l.RMSNorm(name+"post_attention_layernorm", c.Dim, c.Eps),
			Up: linear[2], Down: linear[3],
		}})
	}

	return m
}
