package t5

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"strings"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

// Parse returns the architecture that a checkpoint's configuration files describe. file returns
// the content of one, or nil if it is absent.
func Parse(file func(name string) []byte) (nn.Architecture, error) {
	c, err := ParseConfig(file("config.json"))
	if err != nil {
		return nil, err
	}
	if settings := file("generation_config.json"); settings != nil {
		if err := ApplyGeneration(&c, settings); err != nil {
			return nil, err
		}
	} else {
		// Older checkpoints keep the constraints in config.json, where Transformers then finds them.
		err = json.Unmarshal(file("config.json"), &c.Constraints)
		if err := cmp.Or(err, c.Constraints.Check()); err != nil {
			return nil, fmt.Errorf("config: %w", err)
		}
	}
	c.canonical, err = canonicalConfig(file("config.json"))
	return c.architecture(), err
}

// architecture hides the methods of nn.FineTunable if there is no decoder to train with.
func (c Config) architecture() nn.Architecture {
	if c.EncoderOnly {
		return struct{ nn.Architecture }{c}
	}
	return c
}

// Info implements nn.Architecture.
func (c Config) Info() nn.Info {
	base := adapter.Base{
		ModelType: c.ModelType, Dim: c.DModel, Features: c.DModel, Layers: c.NumLayers, Heads: c.NumHeads,
		DefaultTargets: []string{"q", "v"}, TaskType: "SEQ_2_SEQ_LM",
		Generates: !c.EncoderOnly, TokenizerClass: "T5Tokenizer",
	}
	if c.generationStart() != c.DecoderStartToken {
		base.GenerationStart = c.GenerationStartToken
	}

	for _, p := range c.Parameters(true) {
		name := strings.TrimSuffix(p.Name, ".weight")
		if len(p.Shape) != 2 || name == "shared" || strings.HasSuffix(name, "relative_attention_bias") {
			continue
		}
		m := adapter.Module{Name: name, Out: p.Shape[0], In: p.Shape[1]}
		if strings.HasPrefix(name, "encoder.") {
			base.Encoder = append(base.Encoder, m)
		} else if !c.EncoderOnly {
			base.Decoder = append(base.Decoder, m)
		}
	}

	attention := func(stack string, block, layer int, module, norm string) {
		parent := fmt.Sprintf("%s.block.%d.layer.%d.", stack, block, layer)
		base.Attention = append(base.Attention, adapter.Attention{
			Name: parent + module, Key: "k", Value: "v", Norm: cmp.Or(norm, parent+"layer_norm"),
			Decoder: stack == "decoder",
		})
	}

	for i := range c.NumLayers {
		attention("encoder", i, 0, "SelfAttention", "")
	}

	if !c.EncoderOnly {
		for i := range c.NumDecoderLayers {
			attention("decoder", i, 0, "SelfAttention", "")
			attention("decoder", i, 1, "EncDecAttention", "encoder.final_layer_norm")
		}
	}
	return nn.Info{
		Base: base, VocabSize: c.VocabSize, EOS: c.EOSTokenIDs,
		StartToken: c.generationStart(), Constraints: c.Constraints,
	}
}

// generationStart returns the decoder's first input during generation.
func (c Config) generationStart() int32 {
	return valueOr(c.GenerationStartToken, c.DecoderStartToken)
}

// Canonical implements nn.Architecture for a Config from Parse.
func (c Config) Canonical() []byte { return c.canonical }

// Embeddings implements nn.Architecture.
func (c Config) Embeddings(w nn.Weights) ([]float32, error) {
	return w.Float32(tableName(w), c.VocabSize, c.DModel)
}

// FeatureScale returns the RMS of the encoder's final norm weight.
func (c Config) FeatureScale(w nn.Weights) (float64, error) {
	norm, err := w.Float32("encoder.final_layer_norm.weight", c.DModel)
	return nn.RMS(norm), err
}

// Miniature implements nn.Architecture. It keeps the head size and the activation, and enough
// columns for reductions across warps and thread blocks.
func (c Config) Miniature() (nn.Architecture, nn.Weights) {
	c.NumLayers = 1
	c.NumDecoderLayers = 1
	c.NumHeads = 2
	c.DModel = min(c.DModel, 768)
	c.DFF = 2 * c.DKV
	c.VocabSize = min(c.VocabSize, 4104)
	c.PadTokenID = 0
	c.DecoderStartToken = 0
	c.GenerationStartToken = nil
	c.Constraints = nn.Constraints{}
	c.EOSTokenIDs = []int32{1}
	return c.architecture(), c.Random(1)
}

// Random returns seeded weights that are generated on demand.
func (c Config) Random(seed uint64) nn.Weights { return seededWeights{c, seed} }

type seededWeights struct {
	cfg  Config
	seed uint64
}

func (w seededWeights) Has(name string) bool {
	return name == "shared.weight" || (name == "lm_head.weight" && !w.cfg.ScaleOutput)
}

// Float32 returns uniform samples with the standard deviation of T5PreTrainedModel._init_weights.
func (w seededWeights) Float32(name string, shape ...int) ([]float32, error) {
	deviation := 1 / math.Sqrt(float64(shape[len(shape)-1]))
	mean := 0.0
	switch {
	case len(shape) == 1: // norm weight
		deviation = 0
		mean = 1
	case name == "shared.weight":
		deviation = 1
	case strings.HasSuffix(name, "Attention.q.weight"):
		deviation /= math.Sqrt(float64(w.cfg.DKV))
	case strings.HasSuffix(name, "relative_attention_bias.weight"):
		deviation = 1 / math.Sqrt(float64(w.cfg.DModel))
	}

	return nn.RandomTensor(w.seed, name, shape, mean, deviation), nil
}
