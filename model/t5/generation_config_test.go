package t5

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

func TestApplyGeneration(t *testing.T) {
	c := oddConfig(false)
	for _, taken := range []string{
		`{}`,
		`{"eos_token_id": 1, "pad_token_id": 0, "decoder_start_token_id": 5, "use_cache": true}`,
		`{"eos_token_id": [1], "num_beams": 4, "max_length": 200, "no_repeat_ngram_size": 0}`,
		`{"eos_token_id": null, "repetition_penalty": 1.0, "suppress_tokens": null}`,
	} {
		assert.NoError(t, ApplyGeneration(&c, []byte(taken)), taken)
	}

	for refused, want := range map[string]string{
		`{"eos_token_id": 2}`:        "eos_token_id is [2], want config.json's [1]",
		`{"eos_token_id": [2, 1]}`:   "eos_token_id is [1 2], want config.json's [1]",
		`{"eos_token_id": "x"}`:      `eos_token_id is "x"`,
		`{"suppress_tokens": [3]}`:   "suppress_tokens is [3], which is not supported",
		`{"forced_bos_token_id": 0}`: "forced_bos_token_id is 0",
		`{"repetition_penalty": 0}`:  "repetition_penalty is 0, want more than 0",
		`{"min_length": -1}`:         "min_length is -1, want 0 or more",
		`[]`:                         "generation_config.json: json: cannot unmarshal",
	} {
		err := ApplyGeneration(&c, []byte(refused))
		assert.ErrorContains(t, err, want, refused)
	}
}

func TestGenerationStartToken(t *testing.T) {
	run := func(c Config) (string, float64) {
		search := nn.DefaultSearch()
		search.Sample = true // Sampling is sensitive to small changes of the logits.
		q := Query{Source: []int32{4, 1}, Targets: [][]int32{{3, 1}}, MaxNew: 8, Search: &search}
		out, err := newModel[float32](t, c, randomWeights{}, Options{}).Infer([]Query{q})
		require.NoError(t, err)
		return fmt.Sprint(out[0].Output), out[0].Losses[0]
	}

	c := oddConfig(false)
	other := oddConfig(false)
	before, wantLoss := run(c)
	other.DecoderStartToken = 5
	want, _ := run(other)
	require.NoError(t, ApplyGeneration(&c, []byte(`{"decoder_start_token_id": 5}`)))

	got, loss := run(c)
	assert.Equal(t, want, got)
	assert.NotEqual(t, before, got)
	assert.Equal(t, wantLoss, loss)
}

// A checkpoint's constraints are not in its digest, so they must not change what a worker computes.
func TestCheckpointConstraints(t *testing.T) {
	const limit = 8
	source := []int32{4, 1}
	generate := func(c Config, constraints nn.Constraints) []int32 {
		search := nn.DefaultSearch()
		search.Constraints = constraints
		q := Query{Source: source, MaxNew: limit, Search: &search}
		out, err := newModel[float32](t, c, randomWeights{}, Options{}).Infer([]Query{q})
		require.NoError(t, err)
		return out[0].Output
	}

	plain := oddConfig(false)
	free := generate(plain, nn.Constraints{})
	constrained := generate(plain, nn.Constraints{NoRepeatNGramSize: new(1), MinLength: new(limit + 1)})
	require.NotEqual(t, free, constrained)
	assert.Len(t, slices.Compact(slices.Sorted(slices.Values(constrained))), limit, "distinct tokens")

	c := oddConfig(false)
	require.NoError(t, ApplyGeneration(&c, []byte(`{"no_repeat_ngram_size": 1, "min_length": 9}`)))
	evaluated, err := newModel[float32](t, c, randomWeights{}, Options{}).
		Evaluate(adapter.Weights{}, []nn.Pair{{Source: source}}, limit, make([]float64, 1))
	require.NoError(t, err)
	assert.Equal(t, free, evaluated[0])
	assert.Equal(t, constrained, generate(c, c.Constraints))
}

func TestConstraintsOfAnOlderCheckpoint(t *testing.T) {
	files := map[string][]byte{"config.json": []byte(`{"model_type": "t5", "vocab_size": 8, "d_model": 8, "d_kv": 4,
		"d_ff": 8, "num_layers": 1, "num_heads": 2, "no_repeat_ngram_size": 2}`)}
	constraints := func() nn.Constraints {
		arch, err := Parse(func(name string) []byte { return files[name] })
		require.NoError(t, err)
		return arch.Info().Constraints
	}

	assert.Equal(t, nn.Constraints{NoRepeatNGramSize: new(2)}, constraints())
	files["generation_config.json"] = []byte(`{"min_length": 3}`)
	assert.Equal(t, nn.Constraints{MinLength: new(3)}, constraints(), "generation_config.json replaces config.json")
}
