package linalg

import "math"

// Inverse returns the inverse of a row-major n×n positive definite matrix, rounded to float32. It
// overwrites a with its Cholesky factor.
func Inverse(a []float64, n int) []float32 {
	row := func(i int) []float64 { return a[i*n:][:i+1] }
	for i := range n {
		r := row(i)
		for j := range i {
			r[j] = (r[j] - Dot(r[:j], row(j))) / row(j)[j]
		}
		r[i] = math.Sqrt(r[i] - Dot(r[:i], r))
	}

	// With a = L·Lᵀ, the inverse is M·Mᵀ for the upper triangular M = L⁻ᵀ.
	m := matrix(n, n)
	for j, x := range m {
		x[j] = 1 / row(j)[j]
		for i := j + 1; i < n; i++ {
			x[i] = -Dot(x[j:i], row(i)[j:]) / row(i)[i]
		}
	}

	inverse := make([]float32, n*n)
	for i := range n {
		for j := range i + 1 {
			inverse[i*n+j] = float32(Dot(m[i][i:], m[j][i:]))
			inverse[j*n+i] = inverse[i*n+j]
		}
	}

	return inverse
}
