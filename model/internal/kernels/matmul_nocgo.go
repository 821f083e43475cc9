//go:build !(cgo && unix && (amd64 || arm64))

package kernels

// Matmul is the pure Go equivalent of the C kernel, with bitwise identical results.
func Matmul(c, a, b []float32, m, k, n int) {
	sums := make([]float64, n)
	for i := range m {
		clear(sums)
		for l, x := range a[i*k:][:k] {
			for j, y := range b[l*n:][:n] {
				sums[j] += float64(x) * float64(y) // The product is exact, so fusing has no effect.
			}
		}
		for j, s := range sums {
			c[i*n+j] = float32(s)
		}
	}
}
