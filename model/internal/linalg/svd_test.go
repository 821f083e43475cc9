package linalg

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/gauss"
)

// TestSVD checks the decomposition's definition, and a known case.
func TestSVD(t *testing.T) {
	for _, size := range [][2]int{{1, 1}, {3, 8}, {8, 3}, {20, 20}} {
		m, n := size[0], size[1]
		data := make([]float32, m*n)
		gauss.New(6, "matrix").Fill(data, 2)
		left, values, right := SVD(data, m, n)
		assert.Truef(t, slices.IsSortedFunc(values, func(a, b float64) int { return int(math.Copysign(1, b-a)) }),
			"%d×%d: values %v", m, n, values)
		assert.Equalf(t, min(m, n), Rank(values, m, n), "%d×%d", m, n)

		for i := range m {
			for j := range n {
				var sum float64
				for k := range m {
					sum += values[k] * left[k][i] * right[k][j]
				}
				require.InDeltaf(t, float64(data[i*n+j]), sum, 1e-12, "%d×%d: number %d, %d", m, n, i, j)
			}
			for k := range i {
				d := Dot(left[i], left[k])
				assert.LessOrEqualf(t, math.Abs(d), 1e-12,
					"%d×%d: left vectors %d and %d have product %v", m, n, i, k, d)
			}
		}
	}

	_, values, _ := SVD([]float32{3, 0, 4, 5}, 2, 2)
	assert.InDelta(t, math.Sqrt(45), values[0], 1e-12)
	assert.InDelta(t, math.Sqrt(5), values[1], 1e-12)
}
