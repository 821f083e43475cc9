package t5

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/nn"
)

// ApplyGeneration applies the decoder_start_token_id and the constraints of a
// generation_config.json. It rejects a file under which Transformers' greedy output would differ
// from ours, because it changes the end-of-sequence tokens or processes logits in another way.
func ApplyGeneration(c *Config, data []byte) error {
	var settings map[string]json.RawMessage
	if err := json.Unmarshal(data, &settings); err != nil {
		return fmt.Errorf("generation_config.json: %w", err)
	}
	constraints, err := nn.ParseGeneration(settings)
	if err != nil {
		return fmt.Errorf("generation_config.json: %w", err)
	}
	c.Constraints = constraints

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
