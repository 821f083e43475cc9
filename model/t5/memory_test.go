package t5

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine/meter"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

// TestMemoryEstimates checks that the estimates are tight upper bounds, with and without
// absorption.
func TestMemoryEstimates(t *testing.T) {
	const c, maxNew = 20, 12
	for _, gated := range []bool{false, true} {
		for _, opt := range []Options{{}, {NoAbsorption: true}, {NoFirstLayer: true}} {
			t.Run(fmt.Sprintf("gated=%v/%+v", gated, opt), func(t *testing.T) {
				cfg := Config{
					ModelType:        "t5",
					VocabSize:        100,
					DModel:           64,
					DKV:              16,
					DFF:              128,
					NumLayers:        6,
					NumDecoderLayers: 6,
					NumHeads:         4,
					RelativeBuckets:  8,
					RelativeDistance: 10,
					LayerNormEpsilon: 1e-6,
					GatedGELU:        gated,
					ScaleOutput:      !gated,
				}

				var m *Model
				pairs := benchPairs(3, cfg.VocabSize)
				prompt := make([]float32, c*cfg.DModel)
				losses := make([]float64, len(pairs))
				grad := make([]float64, len(prompt))

				check := func(what string, minimum float64, estimate func(p Pair) int, call func() error) {
					eng := meter.New(portable.New[float32](2))
					defer eng.Close()

					var err error
					m, err = New(eng, cfg, randomWeights{lmHead: gated}, opt)
					require.NoError(t, err)
					eng.Reset()
					require.NoError(t, call())
					sum := 0
					for _, p := range pairs {
						sum += estimate(p)
					}

					peak := eng.PeakElems()
					share := float64(peak) / float64(sum)
					t.Logf("%s retains %d elements, %.2f of the estimate", what, peak, share)
					assert.LessOrEqual(t, share, 1.0, what)
					assert.GreaterOrEqual(t, share, minimum, what)
				}

				training := func(p Pair) int { return m.net.Elems(c, p, nn.Mode{Train: true}) }
				check("LossGrad", 0.85, training, func() error {
					return m.LossGrad(prompt, pairs, losses, grad)
				})

				check("Logits", 0.4, func(p Pair) int { return m.net.Elems(c, p, nn.Mode{}) }, func() error {
					_, err := m.Logits(adapter.Weights{Prompt: prompt}, pairs)
					return err
				})

				check("Evaluate", 0.4, func(p Pair) int {
					q := Query{Source: p.Source, Targets: [][]int32{p.Target}, MaxNew: maxNew}
					s := m.net.PlanSequence(c, q)
					return s.StepElems + m.net.CacheElems(s.SourceRows, s.KVRows)
				}, func() error {
					_, err := m.Evaluate(adapter.Weights{Prompt: prompt}, pairs, maxNew, losses)
					return err
				})
			})
		}
	}
}

func TestShapes(t *testing.T) {
	// The weights of embeddings, attention and feed-forward layers, without norms and biases.
	parameters := map[string]int{
		"t5-small":      60_506_112,
		"t5-base":       222_882_048,
		"t5-large":      737_626_112,
		"t5-3b":         2_851_598_336,
		"t5-v1_1-small": 60_490_496 + 32128*512,
		"t5-v1_1-xl":    2_849_757_184,
	}

	for _, name := range Shapes() {
		c, err := Shape(name)
		require.NoError(t, err)
		assert.NoError(t, c.Validate(), name)

		attention := 4 * c.DModel * c.inner()
		ff := 2 * c.DModel * c.DFF
		n := c.VocabSize*c.DModel + c.NumLayers*(attention+ff) + c.NumDecoderLayers*(2*attention+ff)
		if c.GatedGELU {
			n += c.VocabSize*c.DModel + (c.NumLayers+c.NumDecoderLayers)*c.DModel*c.DFF
		}
		if want := parameters[name]; want != 0 {
			assert.LessOrEqual(t, n, want, name)
			assert.GreaterOrEqual(t, n, want-want/200, name)
		}
	}

	_, err := Shape("t5-v1_1-3b")
	assert.Error(t, err, "t5-v1_1-3b: no error")
}
