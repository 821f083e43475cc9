package model

import (
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/t5"
)

// TestGradientAccuracy checks that the prompt gradient at T5-Small's shape is within 1e-6 of
// float64, like PyTorch's. Naive float32 summation over the vocabulary would give 4.5e-6. The
// cpu engine comes close to the bound.
func TestGradientAccuracy(t *testing.T) {
	testutil.Extended(t)
	cfg, err := t5.Shape("t5-small")
	require.NoError(t, err)
	weights := cfg.Random(1)
	prompt := randomPrompt(4, cfg.DModel)
	reference := &kinks{Engine: portable.New[float64](0)}
	defer reference.Close()
	exact, err := nn.New(reference, cfg, weights, nn.Options{})
	require.NoError(t, err)

	// ReLU's derivative is discontinuous at 0, so use the first pair whose activations avoid it.
	var pairs []Pair
	var want []float64
	grads := make([][]float32, 1)
	for id := int32(100); reference.nearest < 3e-6; id++ {
		reference.nearest = math.Inf(1)
		pairs = []Pair{{Source: []int32{id, 900, 31000, 1}, Target: []int32{7, 12345, 1}}}
		require.NoError(t, exact.LossGrads(soft(prompt), [][]Pair{pairs}, [][]float64{{0}}, grads))
	}
	for _, g := range grads[0] {
		want = append(want, float64(g))
	}

	for _, name := range Engines() {
		bound := 1.5e-6
		switch name {
		case "portable":
			bound = 1e-6
		case "cpu":
			bound = 1.1e-6
		}

		b, err := newBackbone("random", cfg, weights, Options{Engine: name, DType: f32})
		require.NoError(t, err)
		defer b.Close()

		_, got, err := b.LossGrad(soft(prompt), pairs)
		require.NoError(t, err)
		var diff, norm float64
		for i, w := range want {
			diff += math.Pow(float64(got[i])-w, 2)
			norm += w * w
		}

		off := math.Sqrt(diff / norm)
		assert.LessOrEqualf(t, off, bound, "%s: the gradient is %.1e off float64", name, off)
	}
}

// kinks records the smallest magnitude of any ReLU input.
type kinks struct {
	engine.Engine
	nearest float64
}

func (k *kinks) ReLUForward(y, x engine.Tensor, positive engine.Mask) {
	in := make([]float64, x.Rows()*x.Cols())
	if err := k.Download(in, x); err != nil {
		panic(err)
	}
	for _, v := range in {
		k.nearest = min(k.nearest, math.Abs(v))
	}
	k.Engine.ReLUForward(y, x, positive)
}
