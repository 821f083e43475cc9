package bert

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

const (
	wordEmbeddings     = "embeddings.word_embeddings.weight"
	positionEmbeddings = "embeddings.position_embeddings.weight"
	typeEmbeddings     = "embeddings.token_type_embeddings.weight"
	embeddingNorm      = "embeddings.LayerNorm"
	relativeBias       = "encoder.relative_attention_bias.weight"
)

// layerNames holds the names of a layer's modules in Transformers' base model.
type layerNames struct{ q, k, v, o, attentionNorm, up, down, outputNorm string }

func (c Config) layerNames(i int) layerNames {
	p := fmt.Sprintf("encoder.layer.%d.", i)
	n := layerNames{up: p + "intermediate.dense", down: p + "output.dense", outputNorm: p + "output.LayerNorm"}
	p += "attention."

	if c.ModelType == "mpnet" {
		n.q = p + "attn.q"
		n.k = p + "attn.k"
		n.v = p + "attn.v"
		n.o = p + "attn.o"
		n.attentionNorm = p + "LayerNorm"
	} else {
		n.q = p + "self.query"
		n.k = p + "self.key"
		n.v = p + "self.value"
		n.o = p + "output.dense"
		n.attentionNorm = p + "output.LayerNorm"
	}

	return n
}

// prefix precedes the encoder's tensors in a checkpoint with a task head, such as BertForMaskedLM.
func (c Config) prefix() string { return strings.TrimPrefix(c.ModelType, "xlm-") + "." }

// legacyNames replaces the names that TensorFlow gave the parameters of LayerNorm.
var legacyNames = strings.NewReplacer("LayerNorm.gamma", "LayerNorm.weight", "LayerNorm.beta", "LayerNorm.bias")

// TensorName implements nn.Architecture.
func (c Config) TensorName(stored string) string {
	name := legacyNames.Replace(strings.TrimPrefix(stored, c.prefix()))
	module, _, _ := strings.Cut(name, ".")
	if !slices.Contains([]string{"embeddings", "encoder", "pooler"}, module) || strings.HasSuffix(name, "_ids") {
		return "" // AutoModel ignores task heads and buffers too.
	}
	return name
}

// CheckNames implements nn.Architecture.
func (c Config) CheckNames(names []string) error {
	known := map[string]bool{
		"": true, wordEmbeddings: true, positionEmbeddings: true,
		typeEmbeddings: c.TokenTypes > 0, relativeBias: c.Buckets > 0,
	}

	modules := []string{embeddingNorm, "pooler.dense"} // Features do not use the pooler.
	for i := range c.Layers {
		n := c.layerNames(i)
		modules = append(modules, n.q, n.k, n.v, n.o, n.attentionNorm, n.up, n.down, n.outputNorm)
	}

	for _, module := range modules {
		known[module+".weight"] = true
		known[module+".bias"] = true
	}
	return nn.CheckNames(names, func(name string) bool { return known[c.TensorName(name)] })
}

// renamed reads the tensors of a checkpoint by the results of TensorName.
type renamed struct {
	nn.Weights
	prefix string
}

func (c Config) renamed(w nn.Weights) renamed {
	if w.Has(wordEmbeddings) {
		return renamed{Weights: w}
	}
	return renamed{w, c.prefix()}
}

func (w renamed) Float32(name string, shape ...int) ([]float32, error) {
	name = w.prefix + name
	legacy := strings.NewReplacer("LayerNorm.weight", "LayerNorm.gamma", "LayerNorm.bias", "LayerNorm.beta")
	if old := legacy.Replace(name); w.Has(old) {
		name = old
	}
	return w.Weights.Float32(name, shape...)
}

// Embeddings implements nn.Architecture.
func (c Config) Embeddings(w nn.Weights) ([]float32, error) {
	return c.renamed(w).Float32(wordEmbeddings, c.VocabSize, c.Dim)
}

// FeatureScale returns the RMS of the last norm weight.
func (c Config) FeatureScale(w nn.Weights) (float64, error) {
	norm, err := c.renamed(w).Float32(c.layerNames(c.Layers-1).outputNorm+".weight", c.Dim)
	return nn.RMS(norm), err
}

// Load implements nn.Architecture.
func (c Config) Load(l *nn.Loader) nn.Network {
	l.Weights = c.renamed(l.Weights)
	m := &network{Pass: l.Pass, cfg: c, saved: make([]layerSaved, c.Layers)}
	m.words = l.Table(wordEmbeddings, c.VocabSize, c.Dim)
	m.positions = c.loadPositions(l)
	m.norm = c.loadNorm(l, embeddingNorm)

	var bias engine.Bias
	if c.Buckets > 0 {
		bias = l.RelativeBias(relativeBias,
			nn.Buckets{Count: c.Buckets, Heads: c.Heads, MaxDistance: 128, Bidirectional: true})
	}

	square := nn.Shape{Out: c.Dim, In: c.Dim, Bias: true}
	for i := range c.Layers {
		n := c.layerNames(i)
		m.layers = append(m.layers, layer{
			attention: nn.SelfAttention{
				Heads: c.Heads, Scale: 1 / math.Sqrt(float64(c.Dim/c.Heads)), Bias: bias,
				QKV: l.Linear(square, n.q, n.k, n.v), O: l.Linear(square, n.o),
			},
			attentionNorm: c.loadNorm(l, n.attentionNorm),
			up:            l.Linear(nn.Shape{Out: c.FF, In: c.Dim, Bias: true}, n.up),
			down:          l.Linear(nn.Shape{Out: c.Dim, In: c.FF, Bias: true}, n.down),
			outputNorm:    c.loadNorm(l, n.outputNorm),
		})
	}

	return m
}

func (c Config) loadNorm(l *nn.Loader, module string) layerNorm {
	return layerNorm{
		weight: nn.Load(l, module+".weight", []int{c.Dim}, l.Pass.Engine.NewNormWeight),
		bias: nn.Load(l, module+".bias", []int{c.Dim}, func(b []float32) (engine.Table, error) {
			return l.Pass.Engine.NewTable(1, c.Dim, b)
		}),
	}
}

// loadPositions returns a table whose row t·Positions + p is the sum of the embeddings of position
// p and token type t, for the first two types.
func (c Config) loadPositions(l *nn.Loader) engine.Table {
	var types []float32
	if c.TokenTypes > 0 {
		types = l.Tensor(typeEmbeddings, c.TokenTypes, c.Dim)
	}
	return nn.Load(l, positionEmbeddings, []int{c.Positions, c.Dim}, func(positions []float32) (engine.Table, error) {
		usedTypes := min(max(c.TokenTypes, 1), 2)
		sums := slices.Repeat(positions, usedTypes)
		if types != nil {
			for i := range sums {
				tokenType := i / len(positions)
				sums[i] += types[tokenType*c.Dim+i%c.Dim]
			}
		}
		return l.Pass.Engine.NewTable(len(sums)/c.Dim, c.Dim, sums)
	})
}
