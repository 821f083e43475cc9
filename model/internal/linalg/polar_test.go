package linalg

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
)

// The native kernel must round like the scalar code, in whole and partial tiles.
func TestGramEqualsDots(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, shape := range [][2]int{{1, 1}, {50, 3}, {100, 16}, {16, 100}, {70, 37}, {32, 32}} {
		rows, cols := shape[0], shape[1]
		g := make([]float64, rows*cols)
		for i := range g {
			g[i] = rng.NormFloat64()
		}

		k, n := min(rows, cols), max(rows, cols)
		vectors := g
		if rows > cols {
			vectors = Transposed(g, cols)
		}
		want := make([]float64, k*k)
		for i := range want {
			want[i] = Dot(vectors[i/k*n:][:n], vectors[i%k*n:])
		}

		assert.Equal(t, want, Gram(g, rows, cols), shape)
	}
}
