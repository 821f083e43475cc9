package t5

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

func newTrainer[F portable.Float](t *testing.T, threads int, cfg Config, w Weights) (nn.Trainer, []float32) {
	t.Helper()
	eng := portable.New[F](threads)
	t.Cleanup(func() { eng.Close() })
	all, err := cfg.ReadAll(w)
	require.NoError(t, err)
	tr, err := cfg.NewTrainer(eng, cfg.Layout(w), all)
	require.NoError(t, err)
	return tr, all
}

// TestWeightGradientsAgainstFiniteDifferences differentiates with respect to elements of every
// weight, in float64, at weights and steps that float32 holds exactly.
func TestWeightGradientsAgainstFiniteDifferences(t *testing.T) {
	for _, c := range []struct{ gated, silu, tied, umt5 bool }{
		{tied: true}, {gated: true}, {gated: true, tied: true}, {gated: true, silu: true, tied: true},
		{gated: true, tied: true, umt5: true},
	} {
		t.Run(fmt.Sprintf("gated=%v/silu=%v/tied=%v/umt5=%v", c.gated, c.silu, c.tied, c.umt5), func(t *testing.T) {
			cfg := oddConfig(c.gated)
			cfg.LayerBiases = c.umt5
			cfg.GatedGELU = c.gated && !c.silu
			cfg.GatedSiLU = c.silu
			w := randomWeights{lmHead: !c.tied}

			tr, all := newTrainer[float64](t, 1, cfg, w)
			const step = 1.0 / (1 << 14)
			for i, v := range all {
				all[i] = float32(math.Round(float64(v)/step) * step)
			}

			pairs := oddPairs()
			losses := make([]float64, len(pairs))
			grad := make([]float32, len(all))
			require.NoError(t, tr.Set(all))
			require.NoError(t, tr.LossGrad(pairs, losses, grad))
			loss := func() float64 {
				require.NoError(t, tr.Set(all))
				require.NoError(t, (&Model{Model: tr.Model()}).Score(nil, pairs, losses))
				var sum float64
				for _, l := range losses {
					sum += l
				}
				return sum
			}

			for _, p := range cfg.Parameters(c.tied) {
				for at := 0; at < p.Size(); at += 1 + p.Size()/7 {
					i := p.Offset + at
					v := all[i]
					all[i] = v + step
					up := loss()
					all[i] = v - step
					down := loss()
					all[i] = v
					want := (up - down) / (2 * step)
					assert.InDeltaf(t, want, float64(grad[i]), 2e-6*max(1, math.Abs(want)),
						"%s: element %d, finite difference", p.Name, at)
				}
			}
		})
	}
}

// The trainer's losses must match the model's, and its gradients must be deterministic.
func TestTrainerDeterminism(t *testing.T) {
	cfg := oddConfig(true)
	w := randomWeights{lmHead: true}
	pairs := oddPairs()
	tr, all := newTrainer[float32](t, 1, cfg, w)
	many, _ := newTrainer[float32](t, 3, cfg, w)
	losses := make([]float64, len(pairs))
	want := make([]float64, len(pairs))
	first := make([]float32, len(all))
	grad := make([]float32, len(all))
	require.NoError(t, tr.LossGrad(pairs, losses, first))
	require.NoError(t, (&Model{Model: tr.Model()}).Score(nil, pairs, want))
	assert.Equal(t, want, losses)

	for _, other := range []nn.Trainer{tr, many} {
		require.NoError(t, other.LossGrad(pairs[1:3], losses[:2], grad))
		require.NoError(t, other.Set(all))
		require.NoError(t, other.LossGrad(pairs, losses, grad))
		assert.Equal(t, first, grad, "the gradient differs on the second call")
	}
}

func TestTrainerErrors(t *testing.T) {
	cfg := oddConfig(false)
	tr, all := newTrainer[float32](t, 1, cfg, randomWeights{})
	pairs := oddPairs()
	assert.Error(t, tr.LossGrad(pairs, make([]float64, 1), all), "a short loss buffer was accepted")
	assert.Error(t, tr.LossGrad(pairs, make([]float64, len(pairs)), all[1:]), "a short gradient buffer was accepted")

	err := tr.LossGrad([]Pair{{Source: []int32{99}, Target: []int32{1}}}, make([]float64, 1), all)
	assert.Error(t, err, "an id outside the vocabulary was accepted")
	assert.Error(t, tr.Set(all[1:]), "too few weights were accepted")

	_, err = cfg.NewTrainer(tr.(*Trainer).eng, cfg.Parameters(true), all[1:])
	assert.Error(t, err, "a trainer was created from too few weights")
}
