//go:build gpu && cgo

package serving

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
	"github.com/dptune/dpt/model/modeltest"
)

// This request exceeds both of a CPU's limits on a step.
func TestGPUEncodesARequestInOneStep(t *testing.T) {
	emulated.Use(t)
	backbone, err := model.Open(modeltest.Dir(t), model.Options{Device: model.GPU(0), DType: "f32"})
	require.NoError(t, err)
	defer backbone.Close()

	var steps []int
	b, err := New(backbone, Limits{}, func(step Batch) { steps = append(steps, step.Queries) })
	require.NoError(t, err)
	queries := slices.Repeat([]Query{{Source: []int32{5, 6, 7, 8, 1}, MaxNew: 1}}, 70)
	_, err = b.Infer(t.Context(), queries...)
	b.Close()
	require.NoError(t, err)
	assert.Equal(t, []int{70, 70}, steps, "want one step to encode, and one to decode")
}
