package optim

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gonum.org/v1/gonum/mat"

	"github.com/dptune/dpt/internal/gauss"
)

func newMuon(lr float64) Config {
	c := NewAdamW(lr, 0.01)
	c.Optimizer = Muon
	return c
}

func normal(name string, n int) []float32 {
	x := make([]float32, n)
	gauss.New(1, name).Fill(x, 1)
	return x
}

func dense(rows, cols int, x []float32) *mat.Dense {
	m := mat.NewDense(rows, cols, nil)
	m.Apply(func(i, j int, _ float64) float64 { return float64(x[i*cols+j]) }, m)
	return m
}

// The reference computes in float64 and takes the polar factor U·Vᵀ from LAPACK's SVD.
func TestMuonMatchesReference(t *testing.T) {
	const lr, beta, decay = 0.7, 0.9, 0.01
	for _, shape := range [][2]int{{64, 10}, {10, 100}, {10, 10}, {1, 5}, {5, 1}} {
		rows, cols := shape[0], shape[1]
		s := NewState(normal("params", rows*cols), rows*cols)
		want := dense(rows, cols, s.Params)
		momentum := mat.NewDense(rows, cols, nil)
		for step := range 20 {
			grad := normal(fmt.Sprint("grad", step), rows*cols)
			var nesterov, u, v, polar mat.Dense
			momentum.Scale(beta, momentum)
			momentum.Add(momentum, dense(rows, cols, grad))
			nesterov.Scale(beta, momentum)
			nesterov.Add(&nesterov, dense(rows, cols, grad))
			var svd mat.SVD
			svd.Factorize(&nesterov, mat.SVDThin)
			svd.UTo(&u)
			svd.VTo(&v)
			polar.Mul(&u, v.T())
			polar.Scale(0.25*lr*math.Sqrt(float64(rows*cols))/mat.Norm(&polar, 2), &polar)
			want.Scale(1-lr*decay, want)
			want.Sub(want, &polar)
			_, err := newMuon(lr).Update(s, grad, 1, Group{Size: rows * cols, LR: lr, FactorCols: cols})
			require.NoError(t, err)
		}

		got := dense(rows, cols, s.Params)
		assert.Truef(t, mat.EqualApprox(got, want, 1e-4),
			"%d×%d: got\n%v\nwant\n%v", rows, cols, mat.Formatted(got), mat.Formatted(want))
	}
}

// LoRA's A has a zero gradient while B is zero, and one example gives a gradient of low rank.
func TestMuonDoesNotAmplifyNoise(t *testing.T) {
	const rows, cols = 4, 50
	x := normal("x", rows)
	y := normal("y", cols)
	for rank, scale := range []float32{0, 1e-20} {
		s := NewState(make([]float32, rows*cols), rows*cols)
		grad := make([]float32, rows*cols)
		for i := range grad {
			grad[i] = scale * x[i/cols] * y[i%cols]
		}
		_, err := newMuon(1).Update(s, grad, 1, Group{Size: rows * cols, LR: 1, FactorCols: cols})
		got := GlobalNorm(s.Params)
		want := 0.25 * math.Sqrt(float64(rank*cols))
		require.NoErrorf(t, err, "rank %d", rank)
		assert.InDeltaf(t, want, got, 1e-3, "rank %d", rank)
	}
}

// The digest pins the result on all architectures. Other parameters must get AdamW's update.
func TestMuonDeterminism(t *testing.T) {
	s := NewState(normal("params", 70), 60)
	adam := NewState(slices.Clone(s.Params[60:]), 0)
	for step := range 30 {
		grad := normal(fmt.Sprint("grad", step), 70)
		_, err := newMuon(1).Update(s, grad, 1,
			Group{Size: 48, LR: 1, FactorCols: 4}, Group{Size: 12, LR: 1, FactorCols: 3},
			Group{Size: 10, LR: 0.1, FactorCols: 0})
		_, errAdam := NewAdamW(0.1, 0.01).Update(adam, grad[60:], 1)
		require.NoError(t, err)
		require.NoError(t, errAdam)
	}
	assert.Equal(t, adam.Params, s.Params[60:])
	assert.Equal(t, adam.V, s.V)

	s.V = append(make([]float32, 60), s.V...) // The digest is that of a state with all second moments.
	assert.Equal(t, "9df1a24ec42719d8", fmt.Sprintf("%.8x", pinOf(t, s)))
}
