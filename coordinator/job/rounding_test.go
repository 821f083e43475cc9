package job

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/adapter"
)

func TestOnlyLargeAdaptersAreRounded(t *testing.T) {
	const large, small = 294_912, 20_000
	lora := adapter.Options{Method: adapter.MethodLoRA}
	perLayer := adapter.Options{Method: "dpt", PromptLayers: adapter.LayersAll}
	for name, test := range map[string]struct {
		options    adapter.Options
		parameters int
		want       bool
	}{
		"a large LoRA":            {lora, large, true},
		"a small LoRA":            {lora, small, false},
		"large per-layer prompts": {perLayer, large, true},
		"small per-layer prompts": {perLayer, small, false},
		"a large input prompt":    {adapter.Options{Method: "dpt"}, large, false},
		"full fine-tuning":        {adapter.Options{Method: adapter.MethodFull}, large, false},
	} {
		s := PaperSettings()
		s.Options = test.options
		assert.False(t, roundsGradients(s, test.parameters), "%s with the paper's settings", name)

		s.RoundsGradients = true
		assert.Equal(t, test.want, roundsGradients(s, test.parameters), name)
	}
}

func TestRelativeGradientSize(t *testing.T) {
	rounded := Spec{RoundsGradients: true}
	assert.Equal(t, 2.5, rounded.RelativeGradientSize(1))
	assert.Equal(t, 1.25, rounded.RelativeGradientSize(6))
	assert.Equal(t, 1.0, rounded.RelativeGradientSize(7))
	assert.Equal(t, 1.0, Spec{}.RelativeGradientSize(1), "exact gradients")
}
