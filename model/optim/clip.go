package optim

import (
	"math"

	"github.com/dptune/dpt/internal/kernels"
	"github.com/dptune/dpt/internal/parallel"
)

// GlobalNorm returns the Euclidean norm of g, summed in float64 in the order of
// g. It is finite if all of g is.
func GlobalNorm(g []float32) float64 { return math.Sqrt(kernels.Host.SumSquares(g)) }

// ClipGlobalNorm scales g so that its norm does not exceed max, as torch's
// clip_grad_norm_ does: by min(1, max/(norm+1e-6)). It returns the norm before
// clipping. A max of 0 disables clipping. It leaves a g that is not finite
// unchanged; Config.Update rejects it.
func ClipGlobalNorm(g []float32, max float64) (norm float64) {
	norm = GlobalNorm(g)
	if math.IsNaN(norm) || math.IsInf(norm, 0) || max <= 0 {
		return norm
	}
	if scale := float32(max / (norm + 1e-6)); scale < 1 {
		parallel.Ranges(len(g), len(g), func(lo, hi int) { kernels.Host.Scale(g[lo:hi], scale) })
	}
	return norm
}
