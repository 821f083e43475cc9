package adapter

import (
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/prompt"
)

func TestFactorsMustGiveThePrompt(t *testing.T) {
	c := prompt.Config{Method: prompt.DPT, Dim: 16, Length: 5, Bottleneck: 3}
	params, err := c.Init(prompt.Initializer{Seed: 1, Std: 1})
	require.NoError(t, err)
	file, err := PromptFile(c, params, nil)
	require.NoError(t, err)

	dir := t.TempDir()
	reread := func() (File, error) {
		require.NoError(t, ExportPEFT(dir, file, "", Base{Dim: c.Dim}))
		return Read(dir)
	}
	shared, err := reread()
	require.NoError(t, err)
	assert.Equal(t, file.Factors, shared.Factors)

	for i, v := range params {
		params[i] = math.Float32frombits(math.Float32bits(v) &^ 0xffff)
	}
	_, err = reread()
	assert.NoError(t, err, "factors in bfloat16")

	clear(params[:c.Dim])
	_, err = reread()
	assert.ErrorContains(t, err, "the prompt differs")

	layered := File{Dim: c.Dim, Prefix: &Prefix{Length: c.Length, Layers: []LayerPrompt{{"layer", file.Embeddings}}}}
	for _, f := range file.Factors {
		layered.Factors = append(layered.Factors, Factor{"layer." + f.Name, f.Shape, f.Data})
	}
	assert.ErrorContains(t, layered.checkFactors(), "the prompt of layer differs")
}
