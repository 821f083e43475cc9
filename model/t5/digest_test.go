package t5

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCanonicalConfig(t *testing.T) {
	canonical := func(config string) string {
		data, err := canonicalConfig([]byte(config))
		require.NoError(t, err)
		return string(data)
	}

	want := canonical(`{"model_type": "t5", "d_model": 2, "num_layers": 1, "vocab_size": 3}`)
	for _, same := range []string{
		`{"vocab_size": 3.0, "num_layers":1,"d_model":2,"model_type":"t5"}`,
		`{"model_type": "t5", "d_model": 2, "num_layers": 1, "vocab_size": 3,
			"dropout_rate": 0.1, "transformers_version": "5.0", "task_specific_params": {}}`,
		`{"model_type": "t5", "d_model": 2, "num_layers": 1, "num_decoder_layers": 1, "vocab_size": 3,
			"layer_norm_epsilon": 0.000001, "d_kv": 64, "tie_word_embeddings": true, "scale_decoder_outputs": true,
			"pad_token_id": null}`,
	} {
		assert.Equalf(t, want, canonical(same), "the digest differs for %s", same)
	}

	for _, other := range []string{
		`{"model_type": "t5", "d_model": 2, "num_layers": 2, "vocab_size": 3}`,
		`{"model_type": "mt5", "d_model": 2, "num_layers": 1, "vocab_size": 3}`,
		`{"model_type": "t5", "d_model": 2, "num_layers": 1, "num_decoder_layers": 2, "vocab_size": 3}`,
		`{"model_type": "t5", "d_model": 2, "num_layers": 1, "vocab_size": 3, "feed_forward_proj": "gated-gelu"}`,
		`{"model_type": "t5", "d_model": 2, "num_layers": 1, "vocab_size": 3, "tie_word_embeddings": false}`,
		`{"model_type": "t5", "d_model": 2, "num_layers": 1, "vocab_size": 3, "scale_decoder_outputs": false}`,
	} {
		assert.NotEqualf(t, want, canonical(other), "the digest is the same for %s", other)
	}
}
