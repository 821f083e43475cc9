package linalg

import "math"

// Cholesky overwrites a row-major n×n positive definite matrix with the lower triangular L for
// which it equals L·Lᵀ.
func Cholesky(a []float64, n int) {
	for i := range n {
		row := a[i*n:][:n]
		for j := range i {
			row[j] = (row[j] - Dot(row[:j], a[j*n:])) / a[j*n+j]
		}
		row[i] = math.Sqrt(row[i] - Dot(row[:i], row))
		clear(row[i+1:])
	}
}

// InverseTranspose returns the rows of L⁻ᵀ for a row-major n×n lower triangular L.
func InverseTranspose(lower []float64, n int) [][]float64 {
	m := matrix(n, n)
	for j, x := range m {
		x[j] = 1 / lower[j*n+j]
		for i := j + 1; i < n; i++ {
			x[i] = -Dot(x[j:i], lower[i*n+j:]) / lower[i*n+i]
		}
	}
	return m
}

// Inverse returns the inverse of a row-major n×n positive definite matrix, rounded to float32. It
// overwrites a with its Cholesky factor.
func Inverse(a []float64, n int) []float32 {
	// With a = L·Lᵀ, the inverse is M·Mᵀ for the upper triangular M = L⁻ᵀ.
	Cholesky(a, n)
	m := InverseTranspose(a, n)

	inverse := make([]float32, n*n)
	for i := range n {
		for j := range i + 1 {
			inverse[i*n+j] = float32(Dot(m[i][i:], m[j][i:]))
			inverse[j*n+i] = inverse[i*n+j]
		}
	}

	return inverse
}
