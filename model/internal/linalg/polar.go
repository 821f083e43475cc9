package linalg

import (
	"math"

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

// InverseRoots returns (G + εI)^(-1/2) for each row-major k×k Gram matrix G, where ε is floor times its trace.
// The result for a zero matrix is nil. It overwrites the matrices.
func InverseRoots(grams [][]float64, k int, floor float64) [][]float64 {
	traces := make([]float64, len(grams))
	for i, gram := range grams {
		traces[i] = Trace(gram, k)
		if traces[i] == 0 {
			continue
		}
		for j := range gram {
			gram[j] /= traces[i] // The squares of the raw elements could underflow.
		}
	}

	// The singular vectors of a symmetric positive semidefinite matrix are its eigenvectors.
	roots := make([][]float64, len(grams))
	for i, d := range decompose(grams, k, k) {
		if traces[i] == 0 {
			continue
		}
		roots[i] = make([]float64, k*k)
		for l, v := range d.left {
			scale := 1 / math.Sqrt(float64(traces[i]*(d.values[l]+floor)))
			for j := range k {
				AddScaled(roots[i][j*k:][:k], v, float64(scale*v[j]))
			}
		}
	}
	return roots
}

// Polar sets dst to the orthogonal polar factor of a row-major matrix, given the inverse root of its [Gram].
func Polar(dst, g, root []float64, rows, cols int) {
	switch {
	case root == nil:
		clear(dst)
	case rows > cols:
		kernels.MatmulFloat64(dst, kernels.RowMajor(g, cols), Transposed(root, cols), rows, cols, cols)
	default:
		kernels.MatmulFloat64(dst, kernels.RowMajor(root, rows), g, rows, rows, cols)
	}
}
