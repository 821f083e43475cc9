package parity_test

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
)

// variants are the models of testdata/variants: relatives of T5 v1.0 and v1.1.
var variants = []string{"silu", "umt5", "umt5-head"}

// TestVariants compares losses, logits, prompt gradients and greedy outputs with Transformers on
// every engine.
func TestVariants(t *testing.T) {
	for _, name := range variants {
		for _, engine := range model.Engines() {
			t.Run(name+"/"+engine, func(t *testing.T) { checkVariant(t, filepath.Join("variants", name), engine) })
		}
	}
}

func checkVariant(t *testing.T, dir, engine string) {
	var want struct {
		Max    int `json:"max_new_tokens"`
		Pairs  []model.Pair
		Losses []float64
		Greedy [][]int32
	}

	readJSON(t, filepath.Join(dir, "expected.json"), &want)
	b, err := model.Open(filepath.Join("testdata", dir), model.Options{Engine: engine, DType: "f32"})
	require.NoError(t, err)
	defer b.Close()

	tokens := 0
	var sources []model.Pair
	for _, p := range want.Pairs {
		tokens += len(p.Target)
		sources = append(sources, model.Pair{Source: p.Source})
	}

	get := tensors(t, filepath.Join(dir, "expected.safetensors"))
	prompt := get("prompt", 3, b.Dim())

	logits, err := b.Logits(adapter.Weights{Prompt: prompt}, want.Pairs)
	require.NoError(t, err)
	within(t, "logits", farthest(slices.Concat(logits...), get("logits", tokens, b.VocabSize())), logitBound)
	res, grad, err := b.LossGrad(adapter.Weights{Prompt: prompt}, want.Pairs)
	require.NoError(t, err)
	for i, l := range want.Losses {
		within(t, "loss", relative(res.Losses[i], l), lossBound)
	}

	for i := range grad {
		grad[i] /= float32(tokens)
	}

	within(t, "dP", relativeNorm(grad, get("dP", 3, b.Dim())), gradientBound)
	out, _, err := b.Evaluate(adapter.Weights{Prompt: prompt}, sources, want.Max)
	require.NoError(t, err)
	for i := range out {
		assert.Emptyf(t, cmp.Diff(want.Greedy[i], out[i], cmpopts.EquateEmpty()), "source %d: greedy output", i)
	}
}
