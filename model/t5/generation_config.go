package t5

import (
	"encoding/json"
	"fmt"
	"slices"
)

// neutral lists the generation settings that affect greedy decoding, with their no-op values other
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
	{"min_length", []string{"0"}},
	{"min_new_tokens", []string{"0"}},
	{"no_repeat_ngram_size", []string{"0"}},
	{"repetition_penalty", []string{"1", "1.0"}},
	{"sequence_bias", []string{"[]", "{}"}},
	{"suppress_tokens", []string{"[]"}},
	{"watermarking_config", nil},
}

// ApplyGeneration applies the decoder_start_token_id of a generation_config.json. It rejects a file
// under which Transformers' greedy output would differ from ours, because it changes the
// end-of-sequence tokens or processes logits.
func ApplyGeneration(c *Config, data []byte) error {
	var settings map[string]json.RawMessage
	if err := json.Unmarshal(data, &settings); err != nil {
		return fmt.Errorf("generation_config.json: %w", err)
	}
	for _, n := range neutral {
		value := string(settings[n.field])
		if value != "" && value != "null" && !slices.Contains(n.values, value) {
			return fmt.Errorf(
				"generation_config.json: %s is %.40s, which is not supported; remove it",
				n.field, value)
		}
	}
	var special struct {
		Start *int32          `json:"decoder_start_token_id"`
		EOS   json.RawMessage `json:"eos_token_id"`
	}
	if err := json.Unmarshal(data, &special); err != nil {
		return fmt.Errorf("generation_config.json: %w", err)
	}
	if id := special.Start; id != nil && (*id < 0 || int(*id) >= c.VocabSize) {
		return fmt.Errorf("generation_config.json: decoder_start_token_id is %d, want 0 to %d", *id, c.VocabSize-1)
	}
	c.GenerationStartToken = special.Start
	if len(special.EOS) == 0 || string(special.EOS) == "null" {
		return nil
	}
	eos, err := parseEOS(special.EOS)
	if err != nil {
		return fmt.Errorf("generation_config.json: %w", err)
	}
	slices.Sort(eos)
	if want := slices.Sorted(slices.Values(c.EOSTokenIDs)); !slices.Equal(eos, want) {
		return fmt.Errorf("generation_config.json: eos_token_id is %v, want config.json's %v", eos, want)
	}
	return nil
}
