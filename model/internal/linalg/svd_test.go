package linalg

import (
	"math"
	"slices"
	"testing"

	"github.com/dptune/dpt/internal/gauss"
)

// TestSVD checks the decomposition's definition, and a known case.
func TestSVD(t *testing.T) {
	for _, size := range [][2]int{{1, 1}, {3, 8}, {8, 3}, {20, 20}} {
		m, n := size[0], size[1]
		data := make([]float32, m*n)
		gauss.New(6, "matrix").Fill(data, 2)
		left, values, right := SVD(data, m, n)
		if !slices.IsSortedFunc(values, func(a, b float64) int { return int(math.Copysign(1, b-a)) }) ||
			Rank(values, m, n) != min(m, n) {
			t.Errorf("%d×%d: values %v", m, n, values)
		}
		for i := range m {
			for j := range n {
				var sum float64
				for k := range m {
					sum += values[k] * left[k][i] * right[k][j]
				}
				if math.Abs(sum-float64(data[i*n+j])) > 1e-12 {
					t.Fatalf("%d×%d: number %d, %d is %v, want %v", m, n, i, j, sum, data[i*n+j])
				}
			}
			for k := range i {
				if d := Dot(left[i], left[k]); math.Abs(d) > 1e-12 {
					t.Errorf("%d×%d: left vectors %d and %d have product %v", m, n, i, k, d)
				}
			}
		}
	}
	_, values, _ := SVD([]float32{3, 0, 4, 5}, 2, 2)
	if math.Abs(values[0]-math.Sqrt(45)) > 1e-12 || math.Abs(values[1]-math.Sqrt(5)) > 1e-12 {
		t.Errorf("singular values %v, want √45 and √5", values)
	}
}
