package job

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/adapter"
)

func TestOnlyAdaptersInEveryLayerCanBeRounded(t *testing.T) {
	for name, test := range map[string]struct {
		options adapter.Options
		want    bool
	}{
		"LoRA":                   {adapter.Options{Method: adapter.MethodLoRA}, true},
		"prompts in all layers":  {adapter.Options{Method: "dpt", PromptLayers: adapter.LayersAll}, true},
		"prompts in the decoder": {adapter.Options{Method: "dpt", PromptLayers: adapter.LayersDecoder}, true},
		"a prompt at the input":  {adapter.Options{Method: "dpt", PromptLayers: adapter.LayersInput}, false},
		"a head alone":           {adapter.Options{Method: adapter.MethodHead}, false},
		"full fine-tuning":       {adapter.Options{Method: adapter.MethodFull}, false},
	} {
		assert.Equal(t, test.want, Settings{Options: test.options}.CanRoundGradients(), name)
	}
}

func TestRelativeGradientSize(t *testing.T) {
	rounded := Spec{RoundsGradients: true}
	assert.Equal(t, 2.5, rounded.RelativeGradientSize(1))
	assert.Equal(t, 1.25, rounded.RelativeGradientSize(6))
	assert.Equal(t, 1.0, rounded.RelativeGradientSize(7))
	assert.Equal(t, 1.0, Spec{}.RelativeGradientSize(1), "exact gradients")
}
