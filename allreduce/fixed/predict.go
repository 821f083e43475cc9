package fixed

import (
	"math"
	"slices"

	"github.com/dptune/dpt/internal/kernels"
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
	dots          []int64 // dots is one column of the Gram matrix.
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
	m.dots = resized(m.dots, columns)
	clear(m.elements[n:])
}

func resized[T any](s []T, n int) []T { return slices.Grow(s[:0], n)[:n] }

func (m *matrix) column(j int) []int32 { return m.byColumn[j*m.rows:][:m.rows] }

func (m *matrix) weightsOf(j int) []int32 { return m.weights[j*(j-1)/2:][:j] }

// toResiduals computes the weights and the residuals from the elements.
func (m *matrix) toResiduals() {
	kernels.Transpose(m.byColumn, m.elements, m.rows, m.columns)
	m.fit()
	copy(m.residuals, m.column(0)) // Nothing predicts the first column, which is often the only one.
	for j := 1; j < m.columns; j++ {
		column := m.column(j)
		residuals := m.residuals[j*m.rows:][:m.rows]
		for i, p := range m.predict(j) {
			residuals[i] = column[i] - p>>weightBits
		}
	}
}

// fromResiduals is the inverse of toResiduals.
func (m *matrix) fromResiduals() {
	copy(m.column(0), m.residuals)
	for j := 1; j < m.columns; j++ {
		column := m.column(j)
		residuals := m.residuals[j*m.rows:][:m.rows]
		for i, p := range m.predict(j) {
			column[i] = residuals[i] + p>>weightBits
		}
	}
	kernels.Transpose(m.elements, m.byColumn, m.columns, m.rows)
}

// predict returns the prediction of column j, with weightBits fractional bits and plus one half.
func (m *matrix) predict(j int) []int32 {
	sum := m.prediction
	for i := range sum {
		sum[i] = 1 << (weightBits - 1)
	}
	kernels.Host.AddColumns(sum, m.byColumn, m.weightsOf(j))
	return sum
}

// fit sets the weights by least squares. Gaussian elimination of the columns' Gram matrix subtracts
// from each column its projection on the earlier ones, and the same operations collect the weights.
func (m *matrix) fit() {
	var gram, weights [maxColumns][maxColumns]float64
	rows := min(m.rows, fittedRows)
	for j := range m.columns {
		dots := m.dots[:j+1]
		kernels.Host.DotColumns(dots, m.byColumn, m.rows, m.column(j)[:rows])
		for k, dot := range dots {
			gram[k][j] = float64(dot)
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
