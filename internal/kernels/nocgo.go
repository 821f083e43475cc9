//go:build !(cgo && unix && (amd64 || arm64))

package kernels

// Host is the only implementation of the loops without cgo.
var Host Loops = Portable{}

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

// MatmulFloat64 is the pure Go equivalent of the C kernel, with bitwise identical results.
func MatmulFloat64(c []float64, a Strided, b []float64, m, k, n int) {
	for i := range m {
		sums := c[i*n:][:n]
		clear(sums)
		for l := range k {
			x := a.Data[i*a.RowStride+l*a.ColStride]
			for j, y := range b[l*n:][:n] {
				sums[j] += float64(x * y)
			}
		}
	}
}
