package job

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/t5"
)

func TestSmallestMicroBatch(t *testing.T) {
	for name, c := range map[string]struct {
		cost stepCost
		want int
	}{
		"a prompt on sentence pairs":    {stepCost{batchSize: 16, exampleTokens: 100, fixedTokens: 1}, 1},
		"LoRA on sentence pairs":        {stepCost{batchSize: 16, exampleTokens: 90, fixedTokens: 3}, 1},
		"LoRA on short sentences":       {stepCost{batchSize: 16, exampleTokens: 40, fixedTokens: 3}, 2},
		"LoRA on all layers of queries": {stepCost{batchSize: 32, exampleTokens: 13, fixedTokens: 6}, 8},

		"LoRA on T5-Base":  {stepCost{batchSize: 16, exampleTokens: 90, gradientElements: 884_736}, 1},
		"LoRA on T5-Large": {stepCost{batchSize: 32, exampleTokens: 330, gradientElements: 2_359_296}, 4},

		"short chats":      {stepCost{batchSize: 16, exampleTokens: 70, fixedTokens: 3, commonTokens: 30}, 8},
		"long chats":       {stepCost{batchSize: 16, exampleTokens: 400, fixedTokens: 3, commonTokens: 30}, 4},
		"very long chats":  {stepCost{batchSize: 16, exampleTokens: 1000, fixedTokens: 3, commonTokens: 30}, 1},
		"a batch of three": {stepCost{batchSize: 3, exampleTokens: 10, fixedTokens: 6}, 3},
		"a batch of one":   {stepCost{batchSize: 1, exampleTokens: 10, fixedTokens: 6}, 1},
	} {
		assert.Equal(t, c.want, c.cost.smallestMicroBatch(), name)
	}
}

func TestGradientElements(t *testing.T) {
	config, err := t5.Shape("t5-large")
	require.NoError(t, err)
	lora := adapter.Options{Method: adapter.MethodLoRA, LoRARank: 8, LoRAAlpha: 8}
	perLayer := adapter.Options{Method: "dpt", PromptLength: 10, Bottleneck: 4, PromptLayers: "all"}
	for name, c := range map[string]struct {
		options adapter.Options
		head    bool
		want    int
	}{
		"input DPT":     {adapter.Options{Method: "dpt", PromptLength: 20, Bottleneck: 10}, false, 20 * 1024},
		"per-layer DPT": {perLayer, false, 72 * 10 * 1024},
		"LoRA":          {lora, false, 72 * 4 * 8 * 1024},
		"LoRA and head": {lora, true, 24*4*8*1024 + 2*1025},
	} {
		s := PaperSettings()
		s.Options = c.options
		train := training{linearHead: c.head}
		assert.Equal(t, c.want, train.gradientElements(s, config.Info().Base), name)
	}
}
