package model

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/nn"
)

// TestWeights checks that the losses depend on the given weights and that the frozen model is not
// modified.
func TestWeights(t *testing.T) {
	b, err := Open(tinyModel, Options{Engine: "portable", Threads: 2})
	require.NoError(t, err)
	defer b.Close()
	ckpt, err := checkpoint.OpenModel(tinyModel)
	require.NoError(t, err)
	defer ckpt.Close()
	own, err := b.arch.(nn.FineTunable).ReadAll(ckpt)
	require.NoError(t, err)
	require.Len(t, own, b.Weights())

	pairs := []Pair{
		{Source: []int32{70, 80, 90, 1}, Target: []int32{60, 1}}, {Source: []int32{99, 1}, Target: []int32{5, 6, 7, 1}},
	}
	_, frozen, err := b.Evaluate(soft(nil), pairs, 0)
	require.NoError(t, err)
	near := func(what string, got, want float64) {
		t.Helper()
		d := got/want - 1
		assert.GreaterOrEqualf(t, d, -1e-5, "%s: loss %v, want %v", what, got, want)
		assert.LessOrEqualf(t, d, 1e-5, "%s: loss %v, want %v", what, got, want)
	}

	b.SetWeights(own)
	res, grad, err := b.WeightsLossGrad(pairs, nil)
	require.NoError(t, err)
	used := slices.Repeat([]float32{7}, len(own))
	_, same, err := b.WeightsLossGrad(pairs, used)
	require.NoError(t, err, "a gradient in used memory")
	assert.Same(t, &used[0], &same[0], "a gradient in used memory")
	assert.Equal(t, grad, same, "a gradient in used memory")

	near("own weights", res.Loss, frozen.Loss)
	for i, g := range grad {
		own[i] -= 1e-4 * g
	}
	b.SetWeights(own)
	outputs, after, err := b.WeightsEvaluate(pairs, 3)
	require.NoError(t, err, "after a step downhill")
	assert.Len(t, outputs, len(pairs), "after a step downhill")
	assert.Less(t, after.Loss, res.Loss, "after a step downhill")

	_, again, err := b.Evaluate(soft(nil), pairs, 0)
	require.NoError(t, err)
	assert.Equal(t, frozen.Losses, again.Losses)

	b.SetWeights(own[1:])
	_, _, err = b.WeightsLossGrad(pairs, nil)
	assert.Error(t, err, "too few weights were accepted")

	b.SetWeights(own)
	_, _, err = b.WeightsEvaluate([]Pair{{Source: []int32{-1}}}, 1)
	assert.Error(t, err, "an id outside the vocabulary was accepted")
}
