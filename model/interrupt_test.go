package model

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/t5"
)

// An interrupted call stops at the next layer and does not affect later calls.
func TestInterruptedCalls(t *testing.T) {
	for _, name := range Engines() {
		o := Options{Device: CPU, Engine: name, Threads: 2}
		if o.Check() != nil {
			continue
		}

		t.Run(name, func(t *testing.T) {
			asked := 0
			end := -1
			o.Interrupted = func() bool { asked++; return asked == end }

			b := openWith(t, goldenDir, o)
			pairs := randomPairs(4, b.VocabSize())
			prompt := randomPrompt(9, b.Dim())
			calls := map[string]func() ([]float32, error){
				"LossGrads": func() ([]float32, error) {
					_, grads, err := b.LossGrads(soft(prompt), [][]Pair{pairs[:2], pairs[2:]})
					return slices.Concat(grads...), err
				},
				"Evaluate": func() ([]float32, error) {
					out, res, err := b.Evaluate(soft(prompt), pairs, 5)
					var all []float32
					for i, ids := range out {
						all = append(all, float32(res.Losses[i]))
						for _, id := range ids {
							all = append(all, float32(id))
						}
					}
					return all, err
				},
			}

			for what, call := range calls {
				asked = 0
				end = -1
				want, err := call()
				require.NoError(t, err)
				layers := asked
				least := 2 * (b.info.Layers + b.arch.(t5.Config).NumDecoderLayers)
				assert.GreaterOrEqualf(t, layers, least, "%s checked for interruption %d times", what, layers)

				for n := 1; n <= layers; n++ {
					asked = 0
					end = n
					_, err := call()
					assert.ErrorIsf(t, err, ErrInterrupted, "%s interrupted before layer %d", what, n)
					assert.Equalf(t, n, asked, "%s interrupted before layer %d", what, n)

					asked = 0
					end = -1
					got, err := call()
					require.NoErrorf(t, err, "%s after an interruption before layer %d differs", what, n)
					assert.Equalf(t, want, got, "%s after an interruption before layer %d differs", what, n)
				}
			}
		})
	}
}
