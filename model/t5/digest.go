package t5

import "encoding/json"

// digested lists the config.json fields that affect a T5's outputs, with the defaults of
// T5Config. With a nil default, an absent field is hashed as a distinct value.
var digested = []struct {
	field  string
	absent any
}{
	{"d_ff", 2048.0},
	{"d_kv", 64.0},
	{"d_model", 512.0},
	{"decoder_start_token_id", nil},
	{"eos_token_id", 1.0},
	{"feed_forward_proj", "relu"},
	{"layer_norm_epsilon", 1e-6},
	{"model_type", nil},
	{"num_decoder_layers", nil},
	{"num_heads", 8.0},
	{"num_layers", 6.0},
	{"pad_token_id", 0.0},
	{"relative_attention_max_distance", 128.0},
	{"relative_attention_num_buckets", 32.0},
	{"scale_decoder_outputs", nil},
	{"tie_word_embeddings", true},
	{"vocab_size", 32128.0},
}

// canonicalConfig returns the architecture of a config.json as JSON with fixed
// fields in a fixed order and defaults filled in.
func canonicalConfig(config []byte) ([]byte, error) {
	var object map[string]any
	if err := json.Unmarshal(config, &object); err != nil {
		return nil, err
	}

	out := make([][2]any, 0, len(digested))
	for _, f := range digested {
		v := object[f.field]
		if v == nil {
			v = f.absent
		}

		if v == nil { // absent, with a default that depends on another field
			switch f.field {
			case "num_decoder_layers":
				v = object["num_layers"]
				if v == nil {
					v = 6.0
				}
			case "scale_decoder_outputs": // written by Transformers 5
				v = object["tie_word_embeddings"] != false
			}
		}

		out = append(out, [2]any{f.field, v})
	}

	return json.Marshal(out)
}
