package t5

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// v10Config is the config.json of google-t5/t5-small as far as it is read.
const v10Config = `{"model_type":"t5","vocab_size":32128,"d_model":512,"d_kv":64,"d_ff":2048,
	"num_layers":6,"num_heads":8,"relative_attention_num_buckets":32,"layer_norm_epsilon":1e-06,
	"pad_token_id":0,"eos_token_id":1,"decoder_start_token_id":0,
	"n_positions":512,"task_specific_params":{"summarization":{"num_beams":4}}}`

// with is v10Config with fields replaced, or deleted if nil.
func with(fields map[string]any) []byte {
	var m map[string]any
	if err := json.Unmarshal([]byte(v10Config), &m); err != nil {
		panic(err)
	}

	for k, v := range fields {
		if v == nil {
			delete(m, k)
		} else {
			m[k] = v
		}
	}

	data, err := json.Marshal(m)
	if err != nil {
		panic(err)
	}
	return data
}

func TestParseConfig(t *testing.T) {
	type f = map[string]any
	small := Config{
		ModelType:        "t5",
		VocabSize:        32128,
		DModel:           512,
		DKV:              64,
		DFF:              2048,
		NumLayers:        6,
		NumDecoderLayers: 6,
		NumHeads:         8,
		RelativeBuckets:  32,
		RelativeDistance: 128,
		LayerNormEpsilon: 1e-6,
		ScaleOutput:      true,
		EOSTokenIDs:      []int32{1},
	}

	changed := func(change func(*Config)) Config {
		c := small
		c.EOSTokenIDs = []int32{1}
		change(&c)
		return c
	}

	for _, c := range []struct {
		name   string
		fields f
		want   Config
	}{
		{"v1.0", nil, small},
		{"v1.1 as published", f{"feed_forward_proj": "gated-gelu", "tie_word_embeddings": false, "d_ff": 1024},
			changed(func(c *Config) {
				c.GatedGELU = true
				c.ScaleOutput = false
				c.DFF = 1024
			})},
		{"v1.1 as Transformers 5 writes it",
			f{
				"feed_forward_proj":     "gated-gelu",
				"tie_word_embeddings":   true,
				"scale_decoder_outputs": false,
				"is_gated_act":          true,
				"dense_act_fn":          "gelu_new",
			},
			changed(func(c *Config) {
				c.GatedGELU = true
				c.ScaleOutput = false
			})},
		{"mT5", f{"model_type": "mt5", "tie_word_embeddings": true},
			changed(func(c *Config) {
				c.ModelType = "mt5"
				c.GatedGELU = true
				c.ScaleOutput = false
			})},
		{"UMT5", f{"model_type": "umt5", "tie_word_embeddings": false}, changed(func(c *Config) {
			c.ModelType = "umt5"
			c.GatedGELU = true
			c.LayerBiases = true
			c.ScaleOutput = false
		})},
		{"UL2", f{"feed_forward_proj": "gated-silu", "tie_word_embeddings": false},
			changed(func(c *Config) {
				c.GatedSiLU = true
				c.ScaleOutput = false
			})},
		{"UL2 as Transformers 5 writes it",
			f{"feed_forward_proj": "gated-silu", "dense_act_fn": "silu", "is_gated_act": true},
			changed(func(c *Config) { c.GatedSiLU = true })},
		{"an activation beside the form", f{"feed_forward_proj": "gated-gelu", "dense_act_fn": "swish"},
			changed(func(c *Config) { c.GatedSiLU = true })},
		{"more decoder layers", f{"num_decoder_layers": 12}, changed(func(c *Config) { c.NumDecoderLayers = 12 })},
		{"null decoder layers", f{"num_decoder_layers": json.RawMessage("null")}, small},
		{"several ends", f{"eos_token_id": []int{1, 7}}, changed(func(c *Config) { c.EOSTokenIDs = []int32{1, 7} })},
		{"start from pad", f{"decoder_start_token_id": nil, "pad_token_id": 3},
			changed(func(c *Config) {
				c.PadTokenID = 3
				c.DecoderStartToken = 3
			})},
		{"distance", f{"relative_attention_max_distance": 64, "relative_attention_num_buckets": 16},
			changed(func(c *Config) {
				c.RelativeDistance = 64
				c.RelativeBuckets = 16
			})},
	} {
		got, err := ParseConfig(with(c.fields))
		require.NoError(t, err, c.name)
		assert.Equal(t, c.want, got, c.name)
	}

	for _, c := range []struct {
		fields f
		want   string
	}{
		{f{"model_type": "bart"}, `model_type is "bart", want "t5", "mt5" or "umt5"`},
		{f{"model_type": nil}, `model_type is "", want "t5", "mt5" or "umt5"`},
		{f{"feed_forward_proj": "gated-relu"},
			`feed_forward_proj is "gated-relu", want "relu", "gated-gelu" or "gated-silu"`},
		{f{"feed_forward_proj": "silu"}, `feed_forward_proj is "silu", want "relu", "gated-gelu" or "gated-silu"`},
		{f{"dense_act_fn": "gelu"}, `dense_act_fn is "gelu", want "relu"`},
		{f{"feed_forward_proj": "gated-gelu", "dense_act_fn": "gelu"},
			`dense_act_fn of a gated feed-forward is "gelu", want "gelu_new" or "silu"`},
		{f{"d_model": nil}, "d_model is missing"},
		{f{"d_kv": 0}, "d_kv is 0, want 1"},
		{f{"num_layers": 1 << 40}, "num_layers is"},
		{f{"num_heads": "8"}, "parse config"},
		{f{"eos_token_id": "x"}, `eos_token_id is "x"`},
		{f{"eos_token_id": []int{}}, "eos_token_id is []"},
		{f{"eos_token_id": 40000}, "eos_token_id is 40000, want one in [0, vocab_size 32128)"},
		{f{"decoder_start_token_id": -1}, "decoder_start_token_id is -1"},
		{f{"layer_norm_epsilon": 0}, "layer_norm_epsilon is 0"},
		{f{"relative_attention_max_distance": 16}, "relative_attention_max_distance is 16, want more than half"},
	} {
		_, err := ParseConfig(with(c.fields))
		assert.ErrorContainsf(t, err, c.want, "%v", c.fields)
	}
}

// FuzzParseConfig checks that any input yields an error or a config that Validate accepts.
func FuzzParseConfig(f *testing.F) {
	f.Add([]byte(v10Config))
	f.Add(with(map[string]any{"feed_forward_proj": "gated-gelu", "eos_token_id": []int{1, 2}}))
	f.Add([]byte("{}"))

	for _, v := range []string{"v10", "v11"} {
		data, err := os.ReadFile(filepath.Join("..", "parity", "testdata", v, "config.json"))
		require.NoError(f, err)
		f.Add(data)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := ParseConfig(data)
		if err == nil {
			assert.NoErrorf(t, c.Validate(), "parsed %+v, which is invalid", c)
		}
	})
}

func TestConfigJSON(t *testing.T) {
	for _, gated := range []bool{false, true} {
		for _, eos := range [][]int32{{1}, {1, 5}} {
			c := oddConfig(gated)
			c.EOSTokenIDs = eos
			c.GatedGELU = gated && len(eos) == 1
			c.GatedSiLU = gated && len(eos) > 1
			data, err := c.JSON(!gated, "float32")
			require.NoError(t, err)
			got, err := ParseConfig(data)
			require.NoError(t, err)
			assert.Equal(t, c, got, "read back")
		}
	}
}
