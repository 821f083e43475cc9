package job

import (
	"testing"

	"github.com/stretchr/testify/assert"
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

		"short chats":      {stepCost{batchSize: 16, exampleTokens: 70, fixedTokens: 3, commonTokens: 30}, 8},
		"long chats":       {stepCost{batchSize: 16, exampleTokens: 400, fixedTokens: 3, commonTokens: 30}, 4},
		"very long chats":  {stepCost{batchSize: 16, exampleTokens: 1000, fixedTokens: 3, commonTokens: 30}, 1},
		"a batch of three": {stepCost{batchSize: 3, exampleTokens: 10, fixedTokens: 6}, 3},
		"a batch of one":   {stepCost{batchSize: 1, exampleTokens: 10, fixedTokens: 6}, 1},
	} {
		assert.Equal(t, c.want, c.cost.smallestMicroBatch(), name)
	}
}
