package bert

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

// Config is the architecture of an encoder. Its JSON form is the subset of config.json that affects
// results, and the input of the model digest.
type Config struct {
	ModelType  string  `json:"model_type"` // "bert", "roberta", "xlm-roberta" or "mpnet"
	VocabSize  int     `json:"vocab_size"`
	Dim        int     `json:"hidden_size"`
	FF         int     `json:"intermediate_size"`
	Layers     int     `json:"num_hidden_layers"`
	Heads      int     `json:"num_attention_heads"`
	Positions  int     `json:"max_position_embeddings"`
	TokenTypes int     `json:"type_vocab_size"` // 0 in MPNet
	Eps        float64 `json:"layer_norm_eps"`
	// Pad determines the positions of all models but BERT; see firstPosition.
	Pad int `json:"pad_token_id"`
	// Buckets is the size of MPNet's relative position bias, and 0 otherwise.
	Buckets int `json:"relative_attention_num_buckets"`
}

// Parse returns the architecture that a checkpoint's config.json describes. Absent fields take the
// defaults of Transformers, except for the vocabulary size.
func Parse(file func(name string) []byte) (nn.Architecture, error) {
	j := struct {
		Config
		Activation   string `json:"hidden_act"`
		PositionType string `json:"position_embedding_type"`
		IsDecoder    bool   `json:"is_decoder"`
	}{
		Config: Config{
			Dim: 768, FF: 3072, Layers: 12, Heads: 12, Positions: 512, TokenTypes: 2, Eps: 1e-12, Pad: 1, Buckets: 32,
		},
		Activation: "gelu", PositionType: "absolute",
	}

	if err := json.Unmarshal(file("config.json"), &j); err != nil {
		return nil, fmt.Errorf("parse config: %w", err)
	}

	c := j.Config
	switch {
	case j.Activation != "gelu":
		return nil, fmt.Errorf("config: hidden_act is %q, want \"gelu\"", j.Activation)
	case j.PositionType != "absolute":
		return nil, fmt.Errorf("config: position_embedding_type is %q, want \"absolute\"", j.PositionType)
	case j.IsDecoder:
		return nil, errors.New("config: is_decoder is true, want an encoder")
	case c.ModelType == "mpnet":
		// Transformers ignores both settings.
		c.TokenTypes = 0
		c.Pad = 1
	case c.ModelType == "bert":
		c.Buckets = 0
		c.Pad = 0
	default:
		c.Buckets = 0
	}

	return c, c.validate()
}

func (c Config) validate() error {
	const maxSize = 1 << 24 // A product of two sizes never overflows.
	type bound struct {
		name          string
		value, lo, hi int
	}

	bounds := []bound{
		{"vocab_size", c.VocabSize, 2, maxSize},
		{"hidden_size", c.Dim, 1, maxSize},
		{"intermediate_size", c.FF, 1, maxSize},
		{"num_hidden_layers", c.Layers, 1, 1 << 10},
		{"num_attention_heads", c.Heads, 1, c.Dim},
		{"pad_token_id", c.Pad, 0, c.VocabSize - 1},
		{"max_position_embeddings", c.Positions, c.firstPosition() + 1, maxSize},
		{"type_vocab_size", c.TokenTypes, 1, maxSize},
	}

	if c.ModelType == "mpnet" { // Transformers uses 32 buckets whatever the size of the table.
		bounds[len(bounds)-1] = bound{"relative_attention_num_buckets", c.Buckets, 32, 32}
	}

	for _, b := range bounds {
		if b.value < b.lo || b.value > b.hi {
			return fmt.Errorf("config: %s is %d, want %d to %d", b.name, b.value, b.lo, b.hi)
		}
	}

	if c.Dim%c.Heads != 0 {
		return fmt.Errorf("config: hidden_size is %d, want a multiple of num_attention_heads %d", c.Dim, c.Heads)
	}
	if !(c.Eps > 0) {
		return fmt.Errorf("config: layer_norm_eps is %v, want more than 0", c.Eps)
	}

	return nil
}

// firstPosition returns the position of the first token. Except in BERT, positions up to the
// padding token's ID are reserved.
func (c Config) firstPosition() int {
	if c.ModelType == "bert" {
		return 0
	}
	return c.Pad + 1
}

var tokenizerClasses = map[string]string{
	"bert": "BertTokenizer", "roberta": "RobertaTokenizer", "xlm-roberta": "XLMRobertaTokenizer",
	"mpnet": "MPNetTokenizer",
}

// Info implements nn.Architecture.
func (c Config) Info() nn.Info {
	base := adapter.Base{
		ModelType: c.ModelType, Dim: c.Dim, Features: c.Dim, Layers: c.Layers, Heads: c.Heads,
		DefaultTargets: []string{"query", "value"}, TokenizerClass: tokenizerClasses[c.ModelType],
	}
	if c.ModelType == "mpnet" {
		base.DefaultTargets = []string{"q", "v"}
	}

	for i := range c.Layers {
		n := c.layerNames(i)
		for _, name := range []string{n.q, n.k, n.v, n.o} {
			base.Encoder = append(base.Encoder, adapter.Module{Name: name, Out: c.Dim, In: c.Dim})
		}
		dot := strings.LastIndexByte(n.k, '.')
		attention := adapter.Attention{Name: n.k[:dot], Key: n.k[dot+1:], Value: n.v[dot+1:]}
		base.Attention = append(base.Attention, attention)
		base.Encoder = append(base.Encoder,
			adapter.Module{Name: n.up, Out: c.FF, In: c.Dim}, adapter.Module{Name: n.down, Out: c.Dim, In: c.FF})
	}

	return nn.Info{
		Base: base, VocabSize: c.VocabSize, MaxLength: c.Positions - c.firstPosition(), TokenTypes: c.TokenTypes,
	}
}

// Canonical implements nn.Architecture.
func (c Config) Canonical() []byte {
	data, _ := json.Marshal(c) // Eps was parsed from JSON, so it is finite.
	return data
}

// StepFLOPs implements nn.Architecture.
func (c Config) StepFLOPs(rows int, pairs []nn.Pair) (flops float64) {
	d, f := float64(c.Dim), float64(c.FF)
	for _, p := range pairs {
		for _, window := range tokenizer.Windows(p.Source) {
			// A linear layer has one matmul per direction. Attention has two forward and four
			// backward.
			n := float64(rows + len(window))
			flops += 2 * float64(c.Layers) * (2*n*(4*d*d+2*d*f) + 6*n*n*d)
		}
	}
	return flops
}

// Miniature implements nn.Architecture. It keeps the head size and the width.
func (c Config) Miniature() (nn.Architecture, nn.Weights) {
	c.Layers = 1
	c.FF = 128
	c.VocabSize = 256
	c.Pad = min(c.Pad, 1)
	c.Positions = 160
	return c, Random(1)
}

// Random provides seeded weights for any Config.
type Random uint64

// Has implements nn.Weights for the tensors that are never renamed.
func (Random) Has(name string) bool { return name == wordEmbeddings }

// Float32 implements nn.Weights.
func (seed Random) Float32(name string, shape ...int) ([]float32, error) {
	mean := 0.0
	deviation := 1 / math.Sqrt(float64(shape[len(shape)-1]))
	if strings.HasSuffix(name, "LayerNorm.weight") {
		mean = 1
	}
	return nn.RandomTensor(uint64(seed), name, shape, mean, deviation), nil
}
