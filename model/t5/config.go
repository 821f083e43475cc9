package t5

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/dptune/dpt/model/nn"
)

// Config is the architecture of a T5, as Transformers' config.json describes it.
type Config struct {
	ModelType         string // "t5", "mt5" or "umt5"
	VocabSize         int
	DModel            int
	DKV               int // size of one head; NumHeads·DKV need not be DModel
	DFF               int
	NumLayers         int
	NumDecoderLayers  int
	NumHeads          int
	RelativeBuckets   int
	RelativeDistance  int
	LayerNormEpsilon  float64
	EncoderOnly       bool // the checkpoint is a T5EncoderModel, and NumDecoderLayers is ignored
	GatedGELU         bool // T5 v1.1 activation; v1.0 uses ReLU
	GatedSiLU         bool // UL2 activation
	LayerBiases       bool // each layer has its own relative position bias, as in UMT5
	ScaleOutput       bool // multiply the decoder's output by DModel^-0.5 before the output projection, as v1.0 does
	PadTokenID        int32
	EOSTokenIDs       []int32 // generation stops at any of them
	DecoderStartToken int32
	// GenerationStartToken, if set, replaces DecoderStartToken in generation but not in losses.
	GenerationStartToken *int32
	Constraints          nn.Constraints // Constraints are those of generation_config.json.

	canonical []byte // set by Parse
}

// configJSON mirrors config.json. Pointers distinguish absent fields from zero values.
type configJSON struct {
	ModelType        *string         `json:"model_type"`
	Architectures    []string        `json:"architectures"`
	VocabSize        *int            `json:"vocab_size"`
	DModel           *int            `json:"d_model"`
	DKV              *int            `json:"d_kv"`
	DFF              *int            `json:"d_ff"`
	NumLayers        *int            `json:"num_layers"`
	NumDecoderLayers *int            `json:"num_decoder_layers"`
	NumHeads         *int            `json:"num_heads"`
	Buckets          *int            `json:"relative_attention_num_buckets"`
	MaxDistance      *int            `json:"relative_attention_max_distance"`
	Epsilon          *float64        `json:"layer_norm_epsilon"`
	FeedForward      *string         `json:"feed_forward_proj"`
	DenseAct         *string         `json:"dense_act_fn"`
	IsGated          *bool           `json:"is_gated_act"`
	Tie              *bool           `json:"tie_word_embeddings"`
	Scale            *bool           `json:"scale_decoder_outputs"`
	Pad              *int32          `json:"pad_token_id"`
	EOS              json.RawMessage `json:"eos_token_id"`
	DecoderStart     *int32          `json:"decoder_start_token_id"`
}

// ParseConfig reads a config.json. Absent fields take Transformers' defaults for the model type
// (configuration_t5.py, configuration_mt5.py), except the sizes vocab_size, d_model, d_kv, d_ff,
// num_layers and num_heads, which must be present.
func ParseConfig(data []byte) (Config, error) {
	var j configJSON
	if err := json.Unmarshal(data, &j); err != nil {
		return Config{}, fmt.Errorf("parse config: %w", err)
	}

	c := Config{
		RelativeBuckets:  valueOr(j.Buckets, 32),
		RelativeDistance: valueOr(j.MaxDistance, 128),
		LayerNormEpsilon: valueOr(j.Epsilon, 1e-6),
		PadTokenID:       valueOr(j.Pad, 0),
	}

	c.EncoderOnly = len(j.Architectures) == 1 && strings.HasSuffix(j.Architectures[0], "T5EncoderModel")
	defaultFF := "relu"
	c.ModelType = valueOr(j.ModelType, "")
	switch c.ModelType {
	case "t5":
	case "mt5":
		defaultFF = "gated-gelu"
	case "umt5":
		defaultFF = "gated-gelu"
		c.LayerBiases = true
	default:
		return Config{}, fmt.Errorf("config: model_type is %q, want \"t5\", \"mt5\" or \"umt5\"", c.ModelType)
	}

	for _, f := range []struct {
		name string
		from *int
		to   *int
	}{
		{"vocab_size", j.VocabSize, &c.VocabSize},
		{"d_model", j.DModel, &c.DModel},
		{"d_kv", j.DKV, &c.DKV},
		{"d_ff", j.DFF, &c.DFF},
		{"num_layers", j.NumLayers, &c.NumLayers},
		{"num_heads", j.NumHeads, &c.NumHeads},
	} {
		if f.from == nil {
			return Config{}, fmt.Errorf("config: %s is missing", f.name)
		}
		*f.to = *f.from
	}

	c.NumDecoderLayers = valueOr(j.NumDecoderLayers, c.NumLayers)
	c.DecoderStartToken = valueOr(j.DecoderStart, c.PadTokenID)

	var err error
	c.GatedGELU, c.GatedSiLU, err = parseActivation(j, defaultFF)
	if err != nil {
		return Config{}, err
	}

	c.EOSTokenIDs, err = parseEOS(j.EOS)
	if err != nil {
		return Config{}, err
	}

	// T5 v1.0 scales the output and ties the embeddings; v1.1 does neither. Older configs express
	// both through tie_word_embeddings, whereas Transformers 5 writes scale_decoder_outputs. mT5
	// never scales, and UMT5 uses only tie_word_embeddings.
	c.ScaleOutput = c.ModelType != "mt5" && valueOr(j.Scale, valueOr(j.Tie, true))
	return c, c.Validate()
}

func valueOr[T any](p *T, otherwise T) T {
	if p != nil {
		return *p
	}
	return otherwise
}

// parseActivation reads the form of the feed-forward layer. As in Transformers, dense_act_fn and
// is_gated_act, if present, override feed_forward_proj.
func parseActivation(j configJSON, defaultFF string) (gatedGELU, gatedSiLU bool, err error) {
	ff := valueOr(j.FeedForward, defaultFF)
	act, gated := strings.CutPrefix(ff, "gated-")
	switch {
	case gated && (act == "gelu" || act == "gelu_new"):
		act = "gelu_new"
	case gated && isSiLU(act), !gated && act == "relu":
	default:
		return false, false, fmt.Errorf(
			"config: feed_forward_proj is %q, want \"relu\", \"gated-gelu\" or \"gated-silu\"", ff)
	}

	gated = valueOr(j.IsGated, gated)
	act = valueOr(j.DenseAct, act)
	switch {
	case gated && act == "gelu_new":
		return true, false, nil
	case gated && isSiLU(act):
		return false, true, nil
	case !gated && act == "relu":
		return false, false, nil
	case gated:
		return false, false, fmt.Errorf(
			"config: dense_act_fn of a gated feed-forward is %q, want \"gelu_new\" or \"silu\"", act)
	default:
		return false, false, fmt.Errorf("config: dense_act_fn is %q, want \"relu\"", act)
	}
}

// isSiLU reports whether act is one of Transformers' two names for SiLU.
func isSiLU(act string) bool { return act == "silu" || act == "swish" }

// parseEOS accepts an ID or a list of IDs. The default is 1.
func parseEOS(raw json.RawMessage) ([]int32, error) {
	if len(raw) == 0 || string(raw) == "null" {
		return []int32{1}, nil
	}

	var id int32
	if err := json.Unmarshal(raw, &id); err == nil {
		return []int32{id}, nil
	}

	var ids []int32
	if err := json.Unmarshal(raw, &ids); err != nil || len(ids) == 0 {
		return nil, fmt.Errorf("config: eos_token_id is %s, want an id or a list of ids", raw)
	}
	return ids, nil
}

// maxSize bounds every size, so that a product of two never overflows.
const maxSize = 1 << 24

// Validate reports the first invalid field.
func (c Config) Validate() error {
	for _, f := range []struct {
		name    string
		value   int
		minimum int
	}{
		{"vocab_size", c.VocabSize, 2},
		{"d_model", c.DModel, 1},
		{"d_kv", c.DKV, 1},
		{"d_ff", c.DFF, 1},
		{"num_layers", c.NumLayers, 1},
		{"num_decoder_layers", c.NumDecoderLayers, 1},
		{"num_heads", c.NumHeads, 1},
		// The encoder splits buckets by direction and then into exact and logarithmic, so it needs
		// four.
		{"relative_attention_num_buckets", c.RelativeBuckets, 4},
		{"relative_attention_max_distance", c.RelativeDistance, 2},
	} {
		if f.value < f.minimum || f.value > maxSize {
			return fmt.Errorf("config: %s is %d, want %d to %d", f.name, f.value, f.minimum, maxSize)
		}
	}

	// The maximum distance must exceed the range of the exact buckets.
	if c.RelativeDistance <= c.RelativeBuckets/2 {
		return fmt.Errorf(
			"config: relative_attention_max_distance is %d, want more than half of relative_attention_num_buckets %d",
			c.RelativeDistance, c.RelativeBuckets)
	}
	if c.GatedGELU && c.GatedSiLU {
		return errors.New("config: GatedGELU and GatedSiLU are mutually exclusive")
	}
	if !(c.LayerNormEpsilon > 0) {
		return fmt.Errorf("config: layer_norm_epsilon is %v, want more than 0", c.LayerNormEpsilon)
	}

	ids := append([]int32{c.PadTokenID, c.DecoderStartToken}, c.EOSTokenIDs...)
	for i, id := range ids {
		if id < 0 || int(id) >= c.VocabSize {
			name := "eos_token_id"
			if i < 2 {
				name = []string{"pad_token_id", "decoder_start_token_id"}[i]
			}
			return fmt.Errorf("config: %s is %d, want one in [0, vocab_size %d)", name, id, c.VocabSize)
		}
	}

	return nil
}

// gated reports whether the feed-forward layer uses a gated activation.
func (c Config) gated() bool { return c.GatedGELU || c.GatedSiLU }

// inner returns the total width of all attention heads.
func (c Config) inner() int { return c.NumHeads * c.DKV }

// buckets describes the relative position bias of the encoder, which is bidirectional, or the
// decoder.
func (c Config) buckets(bidirectional bool) nn.Buckets {
	return nn.Buckets{
		Count: c.RelativeBuckets, Heads: c.NumHeads, MaxDistance: c.RelativeDistance, Bidirectional: bidirectional,
	}
}
