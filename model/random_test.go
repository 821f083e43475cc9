package model

import (
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// TestOpenRandom: T5-Small's shape computes, and an untrained model's loss is roughly that of a
// guess.
func TestOpenRandom(t *testing.T) {
	testutil.Extended(t)
	b, err := OpenRandom("t5-small", 1, Options{Device: CPU, Threads: 2})
	require.NoError(t, err)
	defer b.Close()

	pairs := []Pair{{Source: []int32{5, 9, 1}, Target: []int32{7, 1}}}
	res, grad, err := b.LossGrad(soft(randomPrompt(3, b.Dim())), pairs)
	require.NoError(t, err)
	var norm float64
	for _, g := range grad {
		norm += float64(g) * float64(g)
	}

	guess := math.Log(float64(b.VocabSize()))
	assert.Less(t, math.Abs(res.Loss/2-guess), 3.0)
	assert.NotZero(t, norm)

	_, err = OpenRandom("t5-11b", 1, Options{})
	assert.ErrorContains(t, err, "t5-small", "t5-11b")
}
