package adapter

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestLoadsInPEFT(t *testing.T) {
	prefix := &Prefix{Length: 1, Layers: []LayerPrompt{{Name: "layer"}}}
	causal := map[string]string{"task_type": CausalLM}
	for name, c := range map[string]struct {
		file File
		want bool
	}{
		"prompt":                  {File{Length: 1}, true},
		"LoRA":                    {File{LoRA: &LoRA{}}, true},
		"LoRA and head":           {File{LoRA: &LoRA{}, Head: &Head{}}, false},
		"prompt and head":         {File{Length: 1, Head: &Head{}}, false},
		"per-layer, with encoder": {File{Prefix: prefix}, false},
		"per-layer, decoder-only": {File{Prefix: prefix, Metadata: causal}, true},
	} {
		assert.Equal(t, c.want, c.file.LoadsInPEFT(), name)
	}
}
