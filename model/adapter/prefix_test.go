package adapter

import (
	"errors"
	"math"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var twoStacks = Base{Dim: 64, Features: 64, Attention: []Attention{
	{Name: "encoder.0"}, {Name: "decoder.10", Decoder: true}, {Name: "decoder.1", Decoder: true},
}}

func perLayer(layers string) Options {
	return Options{Method: "dpt", PromptLength: 10, Bottleneck: 4, PromptLayers: layers, InitStd: 1}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestPromptLayers(t *testing.T) {
	head := &Classes{Counts: []int{1, 1}, Examples: 2, FeatureScale: 1}
	for _, c := range []struct {
		layers  string
		classes *Classes
		prompts int // 0 if the choice is rejected
	}{
		{LayersInput, nil, 1}, {LayersAll, nil, 3}, {LayersDecoder, nil, 2},
		{LayersAll, head, 1}, {LayersDecoder, head, 0},
	} {
		a, err := perLayer(c.layers).Build(twoStacks, c.classes, 1)
		require.Equalf(t, c.prompts == 0, err != nil, "%+v: got error %v", c, err)

		if err != nil {
			continue
		}
		factors := 0
		for _, g := range a.Groups(1) {
			factors += min(g.FactorCols, 1)
		}
		assert.Equalf(t, 2*c.prompts, factors, "%+v", c)
		assert.Equalf(t, c.layers == LayersInput, a.PromptLayers == "",
			"%+v: factors and the stored layers %q", c, a.PromptLayers)
	}
}

func TestPerLayerFilesInitializeJobs(t *testing.T) {
	o := perLayer(LayersAll)
	a := must(o.Build(twoStacks, nil, 1))
	params := must(a.Init(o, Start{Seed: 1}))
	file := must(a.File(params, nil))

	first := file.Prefix.Layers[0].Embeddings
	second := file.Prefix.Layers[1].Embeddings
	var squares float64
	for _, v := range slices.Concat(first, second) {
		squares += float64(v * v)
	}

	rms := math.Sqrt(squares / float64(2*len(first)))
	assert.GreaterOrEqual(t, rms, 0.07)
	assert.LessOrEqual(t, rms, 0.13)
	assert.False(t, slices.Equal(first, second))

	dir := t.TempDir()
	path := filepath.Join(t.TempDir(), FileName)
	require.NoError(t, errors.Join(Write(path, file), ExportPEFT(dir, file, "", twoStacks)))
	o.Init = path
	saved := Start{Seed: 2, Saved: must(Read(path))}
	assert.Equal(t, params, must(a.Init(o, saved)), "the file does not restore the factors")

	exported := Start{Saved: must(Read(dir))}
	assert.Equal(t, params, must(a.Init(o, exported)), "the exported directory does not restore the factors")

	exported.Saved.Factors = nil
	got := must(a.Weights(must(a.Init(o, exported)))).Prefix.Layers[1].Embeddings
	assert.True(t, slices.EqualFunc(got, second, func(x, y float32) bool { return math.Abs(float64(x-y)) < 1e-6 }),
		"rows without their factors are not restored")

	for layers, want := range map[string]string{LayersInput: "prompt layers", LayersDecoder: "3 attention sublayers"} {
		o.PromptLayers = layers
		_, err := must(o.Build(twoStacks, nil, 1)).Init(o, saved)
		assert.ErrorContains(t, err, want, layers)
	}
}
