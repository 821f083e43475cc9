package optim

import (
	"math"

	"github.com/dptune/dpt/internal/kernels"
	"github.com/dptune/dpt/internal/parallel"
)

// adamW applies Adam with decoupled weight decay (Loshchilov and Hutter, 2019) to one group, as
// torch.optim.AdamW computes it in float32.
func (c Config) adamW(s State, grad []float32, lr float64) {
	correction1 := 1 - power(c.Beta1, s.Step)
	correction2 := 1 - power(c.Beta2, s.Step)
	// PyTorch computes these scalars in float64 and rounds them when applying them to a tensor.
	scalars := kernels.AdamWScalars{
		Decay:    float32(1 - float64(lr*c.WeightDecay)),
		Weight1:  float32(1 - c.Beta1),
		Weight2:  float32(1 - c.Beta2),
		Beta2:    float32(c.Beta2),
		StepSize: float32(-lr / correction1),
		Root2:    float32(math.Sqrt(correction2)),
		Epsilon:  float32(c.Epsilon),
	}

	// Full fine-tuning has a single group, so dividing only the groups would leave it one core.
	parallel.Ranges(len(grad), len(grad), func(lo, hi int) {
		kernels.Host.AdamW(s.Params[lo:hi], s.M[lo:hi], s.V[lo:hi], grad[lo:hi], scalars)
	})
}

// power computes x^n by repeated squaring, which, unlike math.Pow, is reproducible across
// platforms.
func power(x float64, n int64) float64 {
	p := 1.0
	for ; n > 0; n >>= 1 {
		if n&1 == 1 {
			p = float64(p * x)
		}
		x = float64(x * x)
	}
	return p
}
