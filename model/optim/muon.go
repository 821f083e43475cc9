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
// decays by Beta1, and s.V is not used.
//
// One side of a low-rank factor is short, so the polar factor is computed exactly from the small
// Gram matrix instead of by Newton-Schulz iterations.
func (c Config) muon(s State, grad []float32, cols int, lr float64) {
	// View the matrix as k vectors of length n, with k ≤ n. Element j of vector i is at i·di + j·dj.
	k := len(grad) / cols
	n := cols
	di := cols
	dj := 1
	if k > n {
		k, n = n, k
		di, dj = dj, di
	}

	beta := float32(c.Beta1)
	vectors := make([][]float64, k)
	for i := range vectors {
		vectors[i] = make([]float64, n)
		for j := range n {
			at := i*di + j*dj
			s.M[at] = float32(beta*s.M[at]) + grad[at]
			vectors[i][j] = float64(float32(beta*s.M[at]) + grad[at])
		}
	}

	decay := 1 - float64(lr*c.WeightDecay)
	step := float64(float64(lr*muonRMS) * math.Sqrt(float64(n)))
	for i, update := range linalg.Polar(vectors, muonFloor) {
		for j, u := range update {
			p := &s.Params[i*di+j*dj]
			*p = float32(float64(decay*float64(*p)) - float64(step*u))
		}
	}
}
