package optim

import (
	"math"
	"slices"

	"github.com/dptune/dpt/model/internal/linalg"
)

const (
	// muonRMS is the RMS of a full-rank update at a learning rate of 1. It is about that of AdamW's.
	muonRMS = 0.25
	// muonFloor damps the directions whose singular value is below about 1e-5 of the Frobenius norm.
	// They are rounding noise, which orthogonalization would otherwise amplify.
	muonFloor = 1e-10
)

// muon applies Muon (Jordan et al., 2024) to groups that are row-major matrices: the update is the
// orthogonal polar factor of the Nesterov momentum, which replaces the gradient. s.M holds the momentum,
// which decays by Beta1.
//
// One side of a low-rank factor is short, so the polar factor is computed exactly from the small
// Gram matrix instead of by Newton-Schulz iterations. All groups have k rows or columns on that side.
func (c Config) muon(s *State, grad []float32, factor float64, groups []placedGroup, k int) {
	var nesterov, update []float64
	grams := make([][]float64, len(groups))
	beta := float32(c.Beta1)
	for i, g := range groups {
		momentum := g.stateOf(s).M
		part := grad[g.offset:][:g.Size]
		for j, v := range part {
			momentum[j] = float32(beta*momentum[j]) + v
			part[j] = float32(beta*momentum[j]) + v
		}
		nesterov = appendWidened(nesterov[:0], part)
		grams[i] = linalg.Gram(nesterov, g.Size/g.FactorCols, g.FactorCols)
	}

	roots := linalg.InverseRoots(grams, k, muonFloor)
	for i, g := range groups {
		rows, cols := g.Size/g.FactorCols, g.FactorCols
		nesterov = appendWidened(nesterov[:0], grad[g.offset:][:g.Size])
		update = slices.Grow(update[:0], g.Size)[:g.Size]
		linalg.Polar(update, nesterov, roots[i], rows, cols)

		lr := float64(g.LR * factor)
		decay := 1 - float64(lr*c.WeightDecay)
		step := float64(float64(lr*muonRMS) * math.Sqrt(float64(max(rows, cols))))
		params := g.stateOf(s).Params
		for j, u := range update {
			params[j] = float32(float64(decay*float64(params[j])) - float64(step*u))
		}
	}
}
