package portable

import (
	"math"
	"slices"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// Choose implements engine.Engine.
func (e *moveOps[F]) Choose(dst []engine.Candidate, logits engine.Tensor, rows []engine.Choice) error {
	check.Choose(dst, logits, rows)
	for i, c := range rows {
		choose(dst[:c.Candidates()], mat[F](logits).row(i), c)
		dst = dst[c.Candidates():]
	}
	return nil
}

func choose[F Float](dst []engine.Candidate, x []F, c engine.Choice) {
	if argmax(x) < 0 {
		dst[0].Column = -1
		return
	}

	take := func(column int32) engine.Candidate {
		taken := engine.Candidate{Column: column, Logit: float64(x[column])}
		x[column] = F(math.Inf(-1))
		return taken
	}
	for _, column := range c.Forbidden {
		take(column)
	}

	if c.Draw != nil {
		dst[0] = engine.Candidate{Column: draw(x, c.Penalized, c.Draw)}
		return
	}
	for i, column := range c.Penalized {
		dst[c.Best+i] = take(column)
	}
	for i := range c.Best {
		dst[i] = take(argmax(x))
	}
}

func draw[F Float](x []F, penalized []int32, d *engine.Draw) int32 {
	for _, column := range penalized {
		if v := float64(x[column]); v < 0 {
			x[column] = F(v * d.Penalty)
		} else {
			x[column] = F(v / d.Penalty)
		}
	}
	if top := argmax(x); math.IsInf(float64(x[top]), 0) { // There is no distribution.
		return top
	}

	ratios := Weights(x, d)
	for column, weight := range ratios {
		if weight > 0 {
			ratios[column] /= exponential(d.Seed, uint32(column))
		}
	}
	return argmax(ratios)
}

// Weights returns numbers that are proportional to the probabilities with which d draws each column,
// apart from its penalty. The largest logit must be finite.
func Weights[F Float](logits []F, d *engine.Draw) []float64 {
	least := F(math.Inf(-1))
	if d.TopK > 0 && d.TopK < len(logits) {
		least = slices.Sorted(slices.Values(logits))[len(logits)-d.TopK]
	}

	top := float64(slices.Max(logits))
	weights := make([]float64, len(logits))
	total := 0.0
	for i, v := range logits {
		if v >= least {
			weights[i] = math.Exp((float64(v) - top) / d.Temperature)
			total += weights[i]
		}
	}
	if d.TopP == 1 {
		return weights
	}

	var kept, lightest float64
	for _, lightest = range slices.Backward(slices.Sorted(slices.Values(weights))) {
		kept += lightest
		if kept >= d.TopP*total {
			break
		}
	}
	for i, weight := range weights {
		if weight < lightest {
			weights[i] = 0
		}
	}
	return weights
}

// exponential returns a variate with the mean 1. The kernels must use the same hash. The uniform variate
// stays below 1 in float32, so that the logarithm is finite.
func exponential(seed uint64, column uint32) float64 {
	bits := mix(mix(column^uint32(seed)) + uint32(seed>>32))
	return -math.Log1p(-min((float64(bits>>1)+0.5)*0x1p-31, 1-0x1p-24))
}

// mix is the finalizer of MurmurHash3.
func mix(h uint32) uint32 {
	h = (h ^ h>>16) * 0x85ebca6b
	h = (h ^ h>>13) * 0xc2b2ae35
	return h ^ h>>16
}
