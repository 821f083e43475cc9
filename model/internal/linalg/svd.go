package linalg

import (
	"cmp"
	"math"
	"slices"

	"github.com/dptune/dpt/internal/kernels"
)

// SVD computes the SVD of a row-major m×n matrix as Σ_k values[k]·left[k]·right[k]ᵀ for k < m,
// with descending values. The right vector of a zero singular value is zero.
func SVD(data []float32, m, n int) (left [][]float64, values []float64, right [][]float64) {
	wide := make([]float64, m*n)
	for i, v := range data[:m*n] {
		wide[i] = float64(v)
	}
	d := decompose([][]float64{wide}, m, n)[0]
	return d.left, d.values, d.right
}

// decomposition holds the results of SVD.
type decomposition struct {
	left, right [][]float64
	values      []float64
}

// decompose is SVD for several matrices of one shape, which is faster than one by one.
func decompose(matrices [][]float64, m, n int) []decomposition {
	// Each row is followed by that of the identity, which collects the rotations.
	stack := make([]float64, len(matrices)*m*(n+m))
	rows := slices.Collect(slices.Chunk(stack, n+m))
	for i, row := range rows {
		copy(row[:n], matrices[i/m][i%m*n:])
		row[n+i%m] = 1
	}
	kernels.Host.Orthogonalize(stack, m, n+m, n)

	var results []decomposition
	for rotated := range slices.Chunk(rows, m) {
		results = append(results, sortedByNorm(rotated, n))
	}
	return results
}

// sortedByNorm splits rows that consist of n orthogonal elements and a rotation. It overwrites them.
func sortedByNorm(rows [][]float64, n int) (d decomposition) {
	norms := make([]float64, len(rows))
	order := make([]int, len(rows))
	for i, row := range rows {
		norms[i] = math.Sqrt(Dot(row[:n], row))
		order[i] = i
	}

	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(norms[b], norms[a]) })
	for _, i := range order {
		right := rows[i][:n:n]
		if norms[i] > 0 {
			for j := range right {
				right[j] /= norms[i]
			}
		}
		d.left = append(d.left, rows[i][n:])
		d.values = append(d.values, norms[i])
		d.right = append(d.right, right)
	}
	return d
}

// Rank counts the singular values of an m×n matrix of float32s that are not
// rounding noise, as numpy.linalg.matrix_rank does.
func Rank(values []float64, m, n int) int {
	const epsilon = 1.0 / (1 << 23)
	rank := 0
	for _, v := range values {
		if v > float64(values[0]*float64(max(m, n)))*epsilon {
			rank++
		}
	}
	return rank
}
