package linalg

import (
	"math"
	"slices"

	"github.com/dptune/dpt/internal/kernels"
)

// Gram returns the row-major Gram matrix of the short side of a row-major matrix G: Gᵀ·G if it has
// more rows than columns, and G·Gᵀ otherwise.
func Gram(g []float64, rows, cols int) []float64 {
	if rows <= cols {
		g = Transposed(g, cols)
		rows, cols = cols, rows
	}
	gram := make([]float64, cols*cols)
	kernels.MatmulFloat64(gram, kernels.Strided{Data: g, RowStride: 1, ColStride: cols}, g, cols, rows, cols)
	return gram
}

// Trace returns the sum of the diagonal of a row-major n×n matrix.
func Trace(a []float64, n int) (trace float64) {
	for i := range n {
		trace += a[i*n+i]
	}
	return trace
}

// Transposed returns the transpose of a row-major matrix with the given number of columns.
func Transposed(a []float64, cols int) []float64 {
	rows := len(a) / cols
	t := make([]float64, len(a))
	for i := range rows {
		for j, v := range a[i*cols:][:cols] {
			t[j*rows+i] = v
		}
	}
	return t
}

// Polar sets dst to the orthogonal polar factor of a row-major matrix G, one of whose sides should
// be short. For a wide G, that is (G·Gᵀ + εI)^(-1/2)·G, where ε is floor times the squared
// Frobenius norm of G. A zero matrix gives a zero result.
func Polar(dst, g []float64, rows, cols int, floor float64) {
	k := min(rows, cols)
	gram := Gram(g, rows, cols)
	trace := Trace(gram, k)
	if trace == 0 {
		clear(dst)
		return
	}

	for i := range gram {
		gram[i] /= trace // The squares of the raw elements could underflow.
	}

	// The singular vectors of a symmetric positive semidefinite matrix are its eigenvectors.
	vectors, values, _ := decompose(slices.Collect(slices.Chunk(gram, k)))
	root := make([]float64, k*k)
	for l, v := range vectors {
		scale := 1 / math.Sqrt(float64(trace*(values[l]+floor)))
		for i := range k {
			AddScaled(root[i*k:][:k], v, float64(scale*v[i]))
		}
	}

	if rows > cols {
		kernels.MatmulFloat64(dst, kernels.RowMajor(g, cols), Transposed(root, k), rows, k, k)
	} else {
		kernels.MatmulFloat64(dst, kernels.RowMajor(root, k), g, k, k, cols)
	}
}
