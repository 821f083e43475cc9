package nn

import (
	"encoding/json"
	"fmt"
	"slices"
)

// neutral lists the unsupported settings that affect greedy decoding, with their no-op values other
// than null. Beams, sampling and output length are omitted because the caller controls them.
var neutral = []struct {
	field  string
	values []string
}{
	{"bad_words_ids", []string{"[]"}},
	{"begin_suppress_tokens", []string{"[]"}},
	{"encoder_no_repeat_ngram_size", []string{"0"}},
	{"encoder_repetition_penalty", []string{"1", "1.0"}},
	{"exponential_decay_length_penalty", nil},
	{"forced_bos_token_id", nil},
	{"forced_decoder_ids", []string{"[]"}},
	{"forced_eos_token_id", nil},
	{"guidance_scale", []string{"1", "1.0"}},
	{"sequence_bias", []string{"[]", "{}"}},
	{"suppress_tokens", []string{"[]"}},
	{"watermarking_config", nil},
}

// ParseGeneration returns the constraints in the settings of a generation_config.json. It rejects
// any other setting with which Transformers would process logits during greedy decoding.
func ParseGeneration(settings map[string]json.RawMessage) (Constraints, error) {
	for _, n := range neutral {
		value := string(settings[n.field])
		if value != "" && value != "null" && !slices.Contains(n.values, value) {
			return Constraints{}, fmt.Errorf("%s is %.40s, which is not supported; remove it from a copy of the "+
				"model's directory, and pass that as the model", n.field, value)
		}
	}

	var c Constraints
	encoded, err := json.Marshal(settings)
	if err != nil {
		return c, err
	}
	if err := json.Unmarshal(encoded, &c); err != nil {
		return c, err
	}
	return c, c.Check()
}

// WithoutConstraints returns a config.json or a generation_config.json without the settings of
// [Constraints]. A trained copy of a model must not inherit them, because its scores ignored them.
// Any other data is returned as it is.
func WithoutConstraints(data []byte) []byte {
	var c Constraints
	var settings map[string]json.RawMessage
	if json.Unmarshal(data, &c) != nil || json.Unmarshal(data, &settings) != nil || !c.active() {
		return data
	}

	for _, name := range []string{"min_length", "min_new_tokens", "no_repeat_ngram_size", "repetition_penalty"} {
		delete(settings, name)
	}
	data, _ = json.MarshalIndent(settings, "", "  ") // The values have just been parsed.
	return append(data, '\n')
}
