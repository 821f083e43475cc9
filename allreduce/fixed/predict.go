package fixed

import (
	"math"
	"slices"
)

// The columns of a factor's gradient are correlated, because a few tokens dominate each step. The
// encoder therefore predicts each column from the earlier ones, and sends the weights of that
// linear prediction and the residuals. That saves about a bit per element.
//
// Predictions use 32-bit integers that wrap around, so decoding is exact whatever the weights are.

const (
	// maxColumns bounds the width of a predicted matrix, with which the time per element grows.
	maxColumns = 32
	// minRowsPerColumn excludes the matrices whose weights would cost more than they save.
	minRowsPerColumn = 4
	// fittedRows is the number of rows to which the weights are fitted.
	fittedRows = 384
	// weightBits is the number of fractional bits of a weight.
	weightBits = 5
)

// matrix holds the buffers that encode or decode a run. The zero value is ready for resize.
type matrix struct {
	rows, columns int
	elements      []int32 // elements is row-major, and zeros complete its last row.
	byColumn      []int32 // byColumn holds the same elements in column-major order.
	residuals     []int32 // residuals is column-major.
	weights       []int32 // weights has j values for column j, in order.
	prediction    []int32 // prediction is one column.
}

// resize prepares the buffers for n elements.
func (m *matrix) resize(n, columns int) {
	m.columns = columns
	m.rows = (n + columns - 1) / columns
	m.elements = resized(m.elements, m.rows*columns)
	m.byColumn = resized(m.byColumn, m.rows*columns)
	m.residuals = resized(m.residuals, m.rows*columns)
	m.weights = resized(m.weights, columns*(columns-1)/2)
	m.prediction = resized(m.prediction, m.rows)
	clear(m.elements[n:])
}

func resized[T any](s []T, n int) []T { return slices.Grow(s[:0], n)[:n] }

func (m *matrix) column(j int) []int32 { return m.byColumn[j*m.rows:][:m.rows] }

func (m *matrix) weightsOf(j int) []int32 { return m.weights[j*(j-1)/2:][:j] }

// toResiduals computes the weights and the residuals from the elements.
func (m *matrix) toResiduals() {
	for j := range m.columns {
		column := m.column(j)
		for i := range column {
			column[i] = m.elements[i*m.columns+j]
		}
	}

	m.fit()
	for j := range m.columns {
		column := m.column(j)
		residuals := m.residuals[j*m.rows:][:m.rows]
		for i, p := range m.predict(j) {
			residuals[i] = column[i] - p>>weightBits
		}
	}
}

// fromResiduals is the inverse of toResiduals.
func (m *matrix) fromResiduals() {
	for j := range m.columns {
		column := m.column(j)
		residuals := m.residuals[j*m.rows:][:m.rows]
		for i, p := range m.predict(j) {
			column[i] = residuals[i] + p>>weightBits
			m.elements[i*m.columns+j] = column[i]
		}
	}
}

// predict returns the prediction of column j, with weightBits fractional bits and plus one half.
func (m *matrix) predict(j int) []int32 {
	sum := m.prediction
	for i := range sum {
		sum[i] = 1 << (weightBits - 1)
	}

	// Adding four columns at a time loads and stores the sum less often.
	weights := m.weightsOf(j)
	k := 0
	for ; k+4 <= j; k += 4 {
		w := [4]int32(weights[k:])
		a, b := m.column(k)[:len(sum)], m.column(k + 1)[:len(sum)]
		c, d := m.column(k + 2)[:len(sum)], m.column(k + 3)[:len(sum)]
		for i := range sum {
			sum[i] += w[0]*a[i] + w[1]*b[i] + w[2]*c[i] + w[3]*d[i]
		}
	}
	for ; k < j; k++ {
		w := weights[k]
		for i, v := range m.column(k)[:len(sum)] {
			sum[i] += w * v
		}
	}
	return sum
}

// fit sets the weights by least squares. Gaussian elimination of the columns' Gram matrix subtracts
// from each column its projection on the earlier ones, and the same operations collect the weights.
func (m *matrix) fit() {
	var gram, weights [maxColumns][maxColumns]float64
	rows := min(m.rows, fittedRows)
	for j := range m.columns {
		for k := range j + 1 {
			gram[k][j] = dot(m.column(k)[:rows], m.column(j))
		}
		gram[j][j]++ // This keeps the pivots positive.
	}

	for k := range m.columns {
		for j := k + 1; j < m.columns; j++ {
			factor := gram[k][j] / gram[k][k]
			for l := j; l < m.columns; l++ {
				gram[j][l] -= factor * gram[k][l]
			}
			for l := range k {
				weights[j][l] -= factor * weights[k][l]
			}
			weights[j][k] = factor
		}
		for l := range k {
			m.weightsOf(k)[l] = int32(math.Round(weights[k][l] * (1 << weightBits)))
		}
	}
}

// dot returns the inner product of a with as many elements of b, modulo 2^64.
func dot(a, b []int32) float64 {
	var sum int64
	for i, v := range b[:len(a)] {
		sum += int64(a[i]) * int64(v)
	}
	return float64(sum)
}
