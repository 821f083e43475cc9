package parity_test

import (
	"math"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
)

// windowGolden is an entry of the file that make_window_goldens.py writes.
type windowGolden struct {
	Examples []struct {
		Text     string
		Windows  [][]int32
		Features []float64 // Features are those of the frozen model.
		Loss     float64   // Loss is that of the adapter.
	}
	// Gradients holds evenly spaced elements of the gradients of the prompt, LoRA and head.
	Gradients [3][]float64
}

// windowedCase holds a model, a golden's examples, and the head that the golden uses.
type windowedCase struct {
	*model.Backbone
	pairs []model.Pair
	head  *adapter.Head
}

func newWindowedCase(t *testing.T, kind string, want windowGolden, maxMemory int64) windowedCase {
	const classes, window = 3, 21
	dir := filepath.Join("testdata", "encoders", kind)
	tok, err := tokenizer.Open(dir)
	require.NoError(t, err)
	b, err := model.Open(dir, model.Options{Device: device, DType: "f32", MaxMemory: maxMemory})
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })

	n := classes * b.Base().Features
	values := pattern(n+classes, 256)
	c := windowedCase{Backbone: b, head: &adapter.Head{Weight: values[:n], Bias: values[n:]}}
	for i, e := range want.Examples {
		ids, _ := tokenizer.EncodeWindows(tok, e.Text, nil, window, 0)
		require.Equalf(t, e.Windows, tokenizer.Windows(ids), "%q", e.Text)
		c.pairs = append(c.pairs, model.Pair{Source: ids, Target: []int32{int32(i % classes)}})
	}
	return c
}

// TestWindows compares the features, losses and gradients of documents with PyTorch in float64.
func TestWindows(t *testing.T) {
	const promptLength, samples = 3, 200
	var goldens map[string]windowGolden
	readJSON(t, "encoders/windows.json", &goldens)
	require.NotEmpty(t, goldens)

	for kind, want := range goldens {
		t.Run(kind, func(t *testing.T) {
			require.Greater(t, len(want.Examples[0].Windows), 2)
			c := newWindowedCase(t, kind, want, 0)
			w := adapter.Weights{Head: c.head}
			replies, _, err := c.Classify(w, c.pairs)
			require.NoError(t, err)
			for i, r := range replies {
				within(t, "features", distance(r.Features, want.Examples[i].Features), 1e-5)
			}

			lora, err := c.Base().LoRA(2, 4, []string{adapter.AllLinear}, false)
			require.NoError(t, err)
			w.Prompt = pattern(promptLength*c.Dim(), 512)
			w.LoRA = lora.View(pattern(lora.Size(), 2048))
			result, grad, err := c.LossGrad(w, c.pairs)
			require.NoError(t, err)
			for i, loss := range result.Losses {
				within(t, "loss", relative(loss, want.Examples[i].Loss), 1e-5)
			}

			for i, size := range []int{len(w.Prompt), lora.Size(), len(c.head.Weight) + len(c.head.Bias)} {
				var got []float64
				for j := 0; j < size; j += size/samples | 1 {
					got = append(got, float64(grad[j]))
				}
				within(t, "gradient", distance(got, want.Gradients[i]), 1e-5)
				grad = grad[size:]
			}
		})
	}
}

// perLayerPrompts returns a prompt of two vectors for each attention sublayer.
func perLayerPrompts(base adapter.Base) *adapter.Prefix {
	prefix := &adapter.Prefix{Length: 2}
	for _, a := range base.Attention {
		prefix.Layers = append(prefix.Layers, adapter.LayerPrompt{Name: a.Name, Embeddings: pattern(2*base.Dim, 256)})
	}
	return prefix
}

// TestWindowsDoNotDependOnPasses compares one pass over several micro-batches with one pass per
// window.
func TestWindowsDoNotDependOnPasses(t *testing.T) {
	var goldens map[string]windowGolden
	readJSON(t, "encoders/windows.json", &goldens)
	roomy := newWindowedCase(t, "mpnet", goldens["mpnet"], 0)
	tight := newWindowedCase(t, "mpnet", goldens["mpnet"], 1)
	pairs := roomy.pairs

	for name, w := range map[string]adapter.Weights{
		"head":              {Head: roomy.head},
		"prompt":            {Head: roomy.head, Prompt: pattern(2*roomy.Dim(), 512)},
		"per-layer prompts": {Head: roomy.head, Prefix: perLayerPrompts(roomy.Base())},
	} {
		t.Run(name, func(t *testing.T) {
			results, grads, err := roomy.LossGrads(w, [][]model.Pair{pairs[:1], pairs, pairs[1:]})
			require.NoError(t, err)
			result, grad, err := tight.LossGrad(w, pairs)
			require.NoError(t, err)
			assert.Equal(t, grads[1], grad)
			assert.Equal(t, results[1], result)

			_, evaluated, err := tight.Classify(w, pairs)
			require.NoError(t, err)
			assert.Equal(t, result.Losses, evaluated.Losses, "training and inference differ")
		})
	}
}

// TestWindowedPerLayerPrompts compares a directional derivative with central differences.
func TestWindowedPerLayerPrompts(t *testing.T) {
	const step = 0.01
	var goldens map[string]windowGolden
	readJSON(t, "encoders/windows.json", &goldens)
	c := newWindowedCase(t, "mpnet", goldens["mpnet"], 0)

	_, grad, err := c.LossGrad(adapter.Weights{Head: c.head, Prefix: perLayerPrompts(c.Base())}, c.pairs)
	require.NoError(t, err)
	norm := 0.0
	for _, g := range grad[:perLayerPrompts(c.Base()).Size()] {
		norm = math.Hypot(norm, float64(g))
	}

	lossAt := func(distance float64) float64 {
		prefix := perLayerPrompts(c.Base())
		for i, layer := range prefix.Layers {
			for j := range layer.Embeddings {
				layer.Embeddings[j] += float32(distance/norm) * grad[i*len(layer.Embeddings)+j]
			}
		}
		_, result, err := c.Classify(adapter.Weights{Head: c.head, Prefix: prefix}, c.pairs)
		require.NoError(t, err)
		return result.Loss
	}
	assert.InEpsilon(t, (lossAt(step)-lossAt(-step))/2/step, norm, 0.01)
}
