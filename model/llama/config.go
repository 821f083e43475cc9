package llama

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

// Config is the architecture of a decoder. Its JSON form holds every setting that affects results,
// and is the input of the model digest.
type Config struct {
	ModelType     string  `json:"model_type"` // "llama", "qwen2" or "qwen3"
	VocabSize     int     `json:"vocab_size"`
	Dim           int     `json:"hidden_size"`
	FF            int     `json:"intermediate_size"`
	Layers        int     `json:"num_hidden_layers"`
	Heads         int     `json:"num_attention_heads"`
	KVHeads       int     `json:"num_key_value_heads"`
	HeadDim       int     `json:"head_dim"`
	Positions     int     `json:"max_position_embeddings"`
	Eps           float64 `json:"rms_norm_eps"`
	Tied          bool    `json:"tie_word_embeddings"`
	AttentionBias bool    `json:"attention_bias"` // Qwen2 ignores it and always has QKV biases.
	MLPBias       bool    `json:"mlp_bias"`
	RoPE          RoPE    `json:"rope_parameters"`
	EOS           tokens  `json:"eos_token_id"`

	// Constraints are those of generation_config.json. They are not in the digest, because they do
	// not change what an adapter learns.
	Constraints nn.Constraints `json:"-"`
}

// tokens is stored as one token ID or as a list.
type tokens []int32

func (t *tokens) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	switch d.PeekKind() {
	case 'n':
		return d.SkipValue()
	case '[':
		return jsonv2.UnmarshalDecode(d, (*[]int32)(t))
	}
	*t = tokens{0}
	return jsonv2.UnmarshalDecode(d, &(*t)[0])
}

// configJSON adds the fields of config.json that Parse only checks or converts.
type configJSON struct {
	Config
	Architectures []string
	Activation    string   `json:"hidden_act"`
	Sliding       bool     `json:"use_sliding_window"`
	LayerTypes    []string `json:"layer_types"`
	Interleaved   bool     `json:"rope_interleaved"`

	// Transformers 4 stores these instead of rope_parameters.
	Theta   float64 `json:"rope_theta"`
	Partial float64 `json:"partial_rotary_factor"`
	Scaling *struct {
		RoPE
		OldType string `json:"type"`
	} `json:"rope_scaling"`
}

// Parse returns the architecture that a checkpoint's configuration files describe. The sizes of the
// model are required, and other absent fields take the defaults of Transformers.
func Parse(file func(name string) []byte) (nn.Architecture, error) {
	j := configJSON{Config: Config{Eps: 1e-6}, Activation: "silu", Theta: 10000, Partial: 1}
	if err := json.Unmarshal(file("config.json"), &j); err != nil {
		return nil, fmt.Errorf("parse config: %w", err)
	}
	if err := j.checkSupported(); err != nil {
		return nil, fmt.Errorf("config: %w", err)
	}
	if file("modules.json") != nil {
		return nil, errors.New("modules.json: decoder-only sentence-transformers are not supported; use an encoder")
	}

	c := j.resolve()
	if data := file("generation_config.json"); data != nil {
		if err := c.applyGeneration(data); err != nil {
			return nil, fmt.Errorf("generation_config.json: %w", err)
		}
	}

	if err := cmp.Or(c.validate(), c.RoPE.validate()); err != nil {
		return nil, fmt.Errorf("config: %w", err)
	}
	return c, nil
}

func (j *configJSON) checkSupported() error {
	switch {
	case len(j.Architectures) > 0 && !strings.HasSuffix(j.Architectures[0], "ForCausalLM"):
		return fmt.Errorf("architectures is %q, want a class for causal language modeling", j.Architectures)
	case j.Activation != "silu":
		return fmt.Errorf("hidden_act is %q, want \"silu\"", j.Activation)
	case j.Sliding:
		return errors.New("use_sliding_window is true, want false")
	case slices.ContainsFunc(j.LayerTypes, func(t string) bool { return t != "full_attention" }):
		return fmt.Errorf("layer_types is %q, want only \"full_attention\"", slices.Compact(j.LayerTypes))
	case j.Interleaved:
		return errors.New("rope_interleaved is true, want false")
	}
	return nil
}

// resolve fills in the values that depend on other fields.
func (j *configJSON) resolve() Config {
	c := j.Config
	if s := j.Scaling; s != nil {
		c.RoPE = s.RoPE
		c.RoPE.Type = cmp.Or(s.Type, s.OldType)
	}
	r := &c.RoPE
	r.Type = cmp.Or(r.Type, "default")
	r.Theta = cmp.Or(r.Theta, j.Theta)
	r.Partial = cmp.Or(r.Partial, j.Partial)

	switch c.ModelType {
	case "qwen2":
		c.AttentionBias = false
		c.MLPBias = false
	case "qwen3":
		c.HeadDim = cmp.Or(c.HeadDim, 128)
		c.MLPBias = false
	}

	c.KVHeads = cmp.Or(c.KVHeads, c.Heads)
	c.HeadDim = cmp.Or(c.HeadDim, c.Dim/max(c.Heads, 1))
	return c
}

// applyGeneration reads the end-of-sequence tokens and the constraints of a generation_config.json.
func (c *Config) applyGeneration(data []byte) (err error) {
	var settings map[string]json.RawMessage
	if err := json.Unmarshal(data, &settings); err != nil {
		return err
	}
	if string(settings["do_sample"]) == "true" {
		delete(settings, "repetition_penalty") // It is one of the sampling defaults, which are ignored.
	}

	if eos := settings["eos_token_id"]; eos != nil {
		if err := json.Unmarshal(eos, &c.EOS); err != nil {
			return fmt.Errorf("eos_token_id: %w", err)
		}
	}
	c.Constraints, err = nn.ParseGeneration(settings)
	return err
}

func (c Config) validate() error {
	const maxSize = 1 << 24 // A product of two sizes never overflows.
	for _, b := range []struct {
		name          string
		value, lo, hi int
	}{
		{"vocab_size", c.VocabSize, 2, maxSize},
		{"hidden_size", c.Dim, 1, maxSize},
		{"intermediate_size", c.FF, 1, maxSize},
		{"num_hidden_layers", c.Layers, 1, 1 << 10},
		{"num_attention_heads", c.Heads, 1, 1 << 10},
		{"num_key_value_heads", c.KVHeads, 1, c.Heads},
		{"head_dim", c.HeadDim, 2, 1 << 12},
		{"max_position_embeddings", c.Positions, 1, maxSize},
	} {
		if b.value < b.lo || b.value > b.hi {
			return fmt.Errorf("%s is %d, want %d to %d", b.name, b.value, b.lo, b.hi)
		}
	}

	switch {
	case c.Heads%c.KVHeads != 0:
		return fmt.Errorf("num_attention_heads is %d, want a multiple of num_key_value_heads %d", c.Heads, c.KVHeads)
	case c.HeadDim%2 != 0:
		return fmt.Errorf("head_dim is %d, want an even number", c.HeadDim)
	case !(c.Eps > 0):
		return fmt.Errorf("rms_norm_eps is %v, want more than 0", c.Eps)
	case len(c.EOS) == 0 || slices.Min(c.EOS) < 0 || int(slices.Max(c.EOS)) >= c.VocabSize:
		return fmt.Errorf("eos_token_id is %v, want one or more of 0 to %d", c.EOS, c.VocabSize-1)
	}

	return nil
}

// inner is the width of the queries, and kv that of the keys and of the values.
func (c Config) inner() int { return c.Heads * c.HeadDim }
func (c Config) kv() int    { return c.KVHeads * c.HeadDim }

// normalizesQK reports whether each head's queries and keys pass through an RMSNorm.
func (c Config) normalizesQK() bool { return c.ModelType == "qwen3" }

// Info implements nn.Architecture.
func (c Config) Info() nn.Info {
	base := adapter.Base{
		ModelType: c.ModelType, Dim: c.Dim, Features: c.Dim, Layers: c.Layers, Heads: c.Heads,
		Generates: true, DecoderOnly: true,
		DefaultTargets: []string{"q_proj", "v_proj"}, TaskType: adapter.CausalLM,
	}

	base.KVHeads = c.KVHeads
	base.KVDim = c.kv()
	for i := range c.Layers {
		base.Attention = append(base.Attention, adapter.Attention{
			Name: layerName(i) + "self_attn", Key: "k_proj", Value: "v_proj", Norm: layerName(i) + "input_layernorm",
			Decoder: true,
		})
		for _, p := range c.projections(i) {
			for j, name := range p.modules {
				base.Decoder = append(base.Decoder, adapter.Module{Name: name, Out: p.Outs[j], In: p.In})
			}
		}
	}

	return nn.Info{
		Base: base, VocabSize: c.VocabSize, MaxLength: c.Positions, EOS: c.EOS,
		PromptKV: c.Layers * 2 * c.kv(), Constraints: c.Constraints,
	}
}

// Canonical implements nn.Architecture.
func (c Config) Canonical() []byte {
	data, _ := json.Marshal(c) // The numbers were parsed from JSON, so they are finite.
	return data
}

// StepFLOPs implements nn.Architecture. It counts the prompt once.
func (c Config) StepFLOPs(rows int, pairs []nn.Pair) float64 {
	// A linear layer has one matmul per direction. Attention has two forward and four backward, of
	// which the causal mask removes half.
	weights := c.Dim * (2*c.inner() + 2*c.kv() + 3*c.FF)
	layers := func(n, context int) int { return 2 * c.Layers * n * (2*weights + 3*(n+2*context)*c.inner()) }
	flops := float64(layers(rows, 0))
	for _, p := range pairs {
		flops += float64(layers(len(p.Source)+len(p.Target)-1, rows) + 4*len(p.Labels())*c.Dim*c.VocabSize)
	}
	return flops
}

// Miniature implements nn.Architecture. It keeps the head size and the width.
func (c Config) Miniature() (nn.Architecture, nn.Weights) {
	c.Layers = 2
	c.Heads = 4 // Two groups of two heads expose a wrong mapping of query heads to key heads.
	c.KVHeads = 2
	c.FF = 128
	c.VocabSize = 256
	c.Positions = 160
	c.EOS = tokens{1}
	c.Constraints = nn.Constraints{}
	return c, Random(1)
}

// Random provides seeded weights for any Config.
type Random uint64

// Has implements nn.Weights.
func (Random) Has(name string) bool { return name == embeddings }

// Float32 implements nn.Weights.
func (seed Random) Float32(name string, shape ...int) ([]float32, error) {
	mean := 0.0
	deviation := 1 / math.Sqrt(float64(shape[len(shape)-1]))
	if strings.HasSuffix(name, "norm.weight") {
		mean = 1
	}
	return nn.RandomTensor(uint64(seed), name, shape, mean, deviation), nil
}
