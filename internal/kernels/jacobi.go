package kernels

import (
	"math"
	"slices"
)

// maxSweeps bounds the passes over all pairs of rows. Ten suffice for any matrix of a prompt's size.
const maxSweeps = 60

func (Portable) Orthogonalize(stack []float64, rows, cols, n int) {
	for matrix := range slices.Chunk(stack, rows*cols) {
		for range maxSweeps {
			if rotated := sweepRows(matrix, cols, n); !rotated {
				break
			}
		}
	}
}

// sweepRows rotates every pair of rows that is not orthogonal, and reports whether there was one.
func sweepRows(matrix []float64, cols, n int) (rotated bool) {
	for p := 0; p < len(matrix); p += cols {
		for q := p + cols; q < len(matrix); q += cols {
			rotated = rotateRows(matrix[p:][:cols], matrix[q:][:cols], n) || rotated
		}
	}
	return rotated
}

// rotateRows makes x[:n] and y[:n] orthogonal, and reports whether that took a rotation.
func rotateRows(x, y []float64, n int) bool {
	const tolerance = 1e-15
	var xx, yy, xy float64
	for i, a := range x[:n] {
		xx += float64(a * a)
		yy += float64(y[i] * y[i])
		xy += float64(a * y[i])
	}
	if math.Abs(xy) <= float64(tolerance*math.Sqrt(float64(xx*yy))) {
		return false
	}

	// t is the tangent of the smaller angle whose double has the cotangent zeta.
	zeta := (yy - xx) / float64(2*xy)
	t := 1 / (math.Abs(zeta) + math.Sqrt(1+float64(zeta*zeta)))
	if zeta < 0 {
		t = -t
	}
	c := 1 / math.Sqrt(1+float64(t*t))
	s := float64(c * t)

	for i, a := range x {
		b := y[i]
		x[i] = float64(c*a) - float64(s*b)
		y[i] = float64(s*a) + float64(c*b)
	}
	return true
}
