package parity_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
)

// TestPerLayerPrompts compares the loss, the gradients of all factors and greedy decoding with
// PyTorch in float64.
func TestPerLayerPrompts(t *testing.T) {
	const length, bottleneck = 5, 2
	for _, name := range tiny {
		for _, layers := range []string{adapter.LayersAll, adapter.LayersDecoder} {
			t.Run(name+"/"+layers, func(t *testing.T) {
				var in batch
				var expected map[string]outcome
				readJSON(t, name+"/batch.json", &in)
				readJSON(t, name+"/layers.json", &expected)
				b := backbone(t, name)
				golden := tensors(t, name+"/layers.safetensors")
				want := expected[layers]
				o := adapter.Options{Method: "dpt", PromptLength: length, Bottleneck: bottleneck, PromptLayers: layers}
				a, err := o.Build(b.Base(), nil, 0)
				require.NoError(t, err)

				var params []float32
				for _, l := range b.Base().Attention {
					if l.Decoder || layers == adapter.LayersAll {
						params = append(params, golden(l.Name+".A", b.Dim(), bottleneck)...)
						params = append(params, golden(l.Name+".B", bottleneck, length)...)
					}
				}

				w, err := a.Weights(params)
				require.NoError(t, err)
				res, grad, err := b.LossGrad(w, in.pairs())
				require.NoError(t, err)
				for i := range grad {
					grad[i] /= float32(res.Tokens)
				}

				grads, err := a.Backward(params, [][]float32{grad})
				require.NoError(t, err)
				within(t, "loss", relative(res.Loss/float64(res.Tokens), want.Loss), lossBound)
				within(t, "gradient", relativeNorm(grads[0], golden(layers, a.Size())), 1e-5)

				outputs, scored, err := b.Evaluate(w, in.pairs(), in.MaxNewTokens)
				require.NoError(t, err)
				assert.Empty(t, cmp.Diff(want.Greedy, outputs, cmpopts.EquateEmpty()))
				assert.Equal(t, res.Losses, scored.Losses)
			})
		}
	}
}

// TestPerLayerPromptsInEncoder covers a post-norm encoder with scaled scores, biases and a head.
func TestPerLayerPromptsInEncoder(t *testing.T) {
	b := backbone(t, "encoders/roberta")
	golden := tensors(t, "encoders/roberta-layers.safetensors")
	o := adapter.Options{Method: "dpt", PromptLength: 5, Bottleneck: 2, PromptLayers: adapter.LayersAll}
	a, err := o.Build(b.Base(), &adapter.Classes{Counts: []int{1, 1}, FeatureScale: 1}, 0)
	require.NoError(t, err)
	params := golden("params", a.Size())
	w, err := a.Weights(params)
	require.NoError(t, err)

	_, grads, err := b.LossGrads(w, [][]model.Pair{{
		{Source: []int32{0, 9, 17, 40, 5, 2}, Target: []int32{0}}, {Source: []int32{0, 33, 2}, Target: []int32{1}},
	}})
	if err == nil {
		grads, err = a.Backward(params, grads)
	}
	require.NoError(t, err)

	factors := a.Size() - a.Head.Size()
	within(t, "gradient", relativeNorm(grads[0][:factors], golden("grad", a.Size())[:factors]), 1e-5)
}
