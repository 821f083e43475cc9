package adapter

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestLoader(t *testing.T) {
	prefix := &Prefix{Length: 1, Layers: []LayerPrompt{{Name: "layer"}}}
	causal := map[string]string{"task_type": CausalLM}
	for name, c := range map[string]struct {
		file File
		want Loader
	}{
		"prompt":                  {File{Length: 1}, PEFT},
		"LoRA":                    {File{LoRA: &LoRA{}}, PEFT},
		"LoRA and head":           {File{LoRA: &LoRA{}, Head: &Head{}}, SentenceTransformers},
		"prompt and head":         {File{Length: 1, Head: &Head{}}, NoLoader},
		"per-layer, with encoder": {File{Prefix: prefix}, ModelCard},
		"per-layer, decoder-only": {File{Prefix: prefix, Metadata: causal}, PEFT},
	} {
		assert.Equal(t, c.want, c.file.Loader(), name)
	}
}
