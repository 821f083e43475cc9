package serving

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
)

// A document takes one step per window, so it needs no more memory than a short input, and other
// requests run between its steps.
func TestDocumentRunsOneWindowPerStep(t *testing.T) {
	const windows = 100
	window := slices.Repeat([]int32{7, 8, 9}, 20)
	source := slices.Concat(slices.Repeat(append(window, tokenizer.WindowBreak), windows-1), []int32{20, 21})

	head := &adapter.Head{Weight: make([]float32, 2*modeltest.DModel), Bias: []float32{0, 0}}
	head.Weight[0] = 1
	file := adapter.File{Dim: modeltest.DModel, Head: head}
	served, err := NewAdapter(file)
	require.NoError(t, err)

	backbone := open(t)
	want, err := backbone.Infer([]model.Query{{Adapter: file.Weights(), Source: source}})
	require.NoError(t, err)

	steps := 0
	batcher := newBatcher(t, backbone, Limits{}, func(Batch) { steps++ })
	got, err := batcher.Infer(t.Context(), Query{Adapter: served, Source: source})
	batcher.Close()
	require.NoError(t, err)
	assert.Equal(t, want, got)
	assert.Equal(t, windows, steps)
}
