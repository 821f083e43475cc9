// Package linalg implements the few dense operations that training runs on the host. Sums have a
// fixed order and no multiply-add is fused, so unlike those of LAPACK, the results are bitwise
// identical on every platform.
package linalg

// Dot multiplies x with the first len(x) elements of y.
func Dot(x, y []float64) (sum float64) {
	for i, v := range y[:len(x)] {
		sum += float64(x[i] * v)
	}
	return sum
}

// AddScaled adds scale times the first len(dst) elements of src to dst.
func AddScaled(dst, src []float64, scale float64) {
	for i, v := range src[:len(dst)] {
		dst[i] += float64(scale * v)
	}
}

// matrix returns the rows of a zero matrix.
func matrix(m, n int) [][]float64 {
	rows := make([][]float64, m)
	for i := range rows {
		rows[i] = make([]float64, n)
	}
	return rows
}
