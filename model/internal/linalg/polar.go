package linalg

import "math"

// Polar returns the orthogonal polar factor (G·Gᵀ + εI)^(-1/2)·G of the matrix G with the given
// rows, which should be few. ε is floor times the squared Frobenius norm of G. A zero matrix gives
// a zero result.
func Polar(rows [][]float64, floor float64) [][]float64 {
	k := len(rows)
	out := matrix(len(rows), len(rows[0]))
	gram := matrix(k, k)
	trace := 0.0
	for i := range rows {
		for j := range i + 1 {
			gram[i][j] = Dot(rows[i], rows[j])
			gram[j][i] = gram[i][j]
		}
		trace += gram[i][i]
	}

	if trace == 0 {
		return out
	}

	for _, row := range gram {
		for j := range row {
			row[j] /= trace // The squares of the raw elements could underflow.
		}
	}

	// The singular vectors of a symmetric positive semidefinite matrix are its eigenvectors.
	vectors, values, _ := decompose(gram)
	root := matrix(k, k)
	for l, v := range vectors {
		scale := 1 / math.Sqrt(float64(trace*(values[l]+floor)))
		for i := range root {
			AddScaled(root[i], v, float64(scale*v[i]))
		}
	}

	for i := range out {
		for j, row := range rows {
			AddScaled(out[i], row, root[i][j])
		}
	}
	return out
}
