package optim

import (
	"math"

	"github.com/dptune/dpt/model/internal/linalg"
)

const (
	// muonRMS is the RMS of a full-rank update at a learning rate of 1. It is about that of AdamW's.
	muonRMS = 0.25
	// muonFloor damps the directions whose singular value is below about 1e-5 of the Frobenius norm.
	// They are rounding noise, which orthogonalization would otherwise amplify.
	muonFloor = 1e-10
)

// muon applies Muon (Jordan et al., 2024) to a row-major matrix with the given number of columns:
// the update is the orthogonal polar factor of the Nesterov momentum. s.M holds the momentum, which
// decays by Beta1. scratch has two elements per parameter.
//
// One side of a low-rank factor is short, so the polar factor is computed exactly from the small
// Gram matrix instead of by Newton-Schulz iterations.
func (c Config) muon(s State, grad []float32, cols int, lr float64, scratch []float64) {
	rows := len(grad) / cols
	params := s.Params[:len(grad)]
	momentum := s.M[:len(grad)]
	nesterov := scratch[:len(grad)]
	update := scratch[len(grad):][:len(grad)]

	beta := float32(c.Beta1)
	for i, g := range grad {
		momentum[i] = float32(beta*momentum[i]) + g
		nesterov[i] = float64(float32(beta*momentum[i]) + g)
	}
	linalg.Polar(update, nesterov, rows, cols, muonFloor)

	decay := 1 - float64(lr*c.WeightDecay)
	step := float64(float64(lr*muonRMS) * math.Sqrt(float64(max(rows, cols))))
	for i, u := range update {
		params[i] = float32(float64(decay*float64(params[i])) - float64(step*u))
	}
}
