package t5

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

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
		`{"eos_token_id": 2}`:         "eos_token_id is [2], want config.json's [1]",
		`{"eos_token_id": [2, 1]}`:    "eos_token_id is [1 2], want config.json's [1]",
		`{"eos_token_id": "x"}`:       `eos_token_id is "x"`,
		`{"no_repeat_ngram_size": 3}`: "no_repeat_ngram_size is 3, which is not supported",
		`{"forced_bos_token_id": 0}`:  "forced_bos_token_id is 0",
		`{"repetition_penalty": 1.2}`: "repetition_penalty is 1.2",
		`[]`:                          "generation_config.json: json: cannot unmarshal",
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
