package model

import (
	"strings"
	"testing"
)

func TestUnsupportedModels(t *testing.T) {
	for config, want := range map[string]string{
		`{"model_type": "bart"}`: `model_type is "bart", want one of `,
		`{}`:                     `model_type is "", want one of `,
		`{"model_type": "t5", "quantization_config": {"load_in_8bit":true}}`: "use an unquantized checkpoint",
	} {
		_, err := ParseArchitecture(func(string) []byte { return []byte(config) })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", config, err, want)
		}
	}
}
