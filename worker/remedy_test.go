package worker

import (
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/allreduce/fixed"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/tiny"
)

func TestRemedyTellsDivergenceFromBadData(t *testing.T) {
	backbone, err := model.Load(tiny.Opener(""), model.Options{})
	require.NoError(t, err)
	defer backbone.Close()

	prompt := make([]float32, backbone.Dim())
	prompt[0] = float32(math.NaN())
	pairs := []model.Pair{{Source: []int32{1}, Target: []int32{1}}}
	_, _, nan := backbone.LossGrad(adapter.Weights{Prompt: prompt}, pairs)
	require.Error(t, nan)

	diverged := &dataError{err: fmt.Errorf("example 7: %w", nan)}
	assert.Contains(t, diverged.remedy(3), "training has probably diverged")
	assert.Contains(t, diverged.remedy(1), "the same data would fail again")

	update := &dataError{err: nan, step: 1}
	assert.Contains(t, update.remedy(1), "training has probably diverged")

	tooLarge := fixed.NewAccumulator(1).Add(0, []float32{1e22}, fixed.Limit(1))
	exploded := &dataError{err: fmt.Errorf("example 7: %w", tooLarge)}
	assert.Contains(t, exploded.remedy(3), "training has probably diverged")

	invalid := &dataError{err: errors.New("unknown token")}
	assert.Contains(t, invalid.remedy(3), "the same data would fail again")
}
