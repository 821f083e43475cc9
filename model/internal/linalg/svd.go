package linalg

import (
	"cmp"
	"math"
	"slices"
)

// maxSweeps bounds the passes over all pairs of rows; ten suffice for any matrix
// of a prompt's size.
const maxSweeps = 60

// SVD computes the SVD of a row-major m×n matrix as Σ_k values[k]·left[k]·right[k]ᵀ for k < m,
// with descending values. The right vector of a zero singular value is zero.
//
// It uses the one-sided Jacobi method (Hestenes).
func SVD(data []float32, m, n int) (left [][]float64, values []float64, right [][]float64) {
	rows := matrix(m, n)
	for i, v := range data[:m*n] {
		rows[i/n][i%n] = float64(v)
	}
	return decompose(rows)
}

// decompose is SVD for the rows of a matrix, which it overwrites.
func decompose(rows [][]float64) (left [][]float64, values []float64, right [][]float64) {
	m := len(rows)
	rotation := matrix(m, m)
	for i := range rotation {
		rotation[i][i] = 1
	}

	for range maxSweeps {
		if rotated := sweep(rows, rotation); !rotated {
			break
		}
	}

	norms := make([]float64, m)
	order := make([]int, m)
	for i, r := range rows {
		norms[i] = math.Sqrt(Dot(r, r))
		order[i] = i
	}

	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(norms[b], norms[a]) })
	for _, i := range order {
		if norms[i] > 0 {
			for j := range rows[i] {
				rows[i][j] /= norms[i]
			}
		}
		left = append(left, rotation[i])
		values = append(values, norms[i])
		right = append(right, rows[i])
	}

	return left, values, right
}

// turn is a rotation of the rows p and q.
type turn struct {
	p, q       int
	zeta, c, s float64 // See angleOf.
}

// sweep rotates every pair of rows that is not orthogonal, and reports whether there was one.
//
// The pairs with the same p+q have no row in common. Taking them together gives the result of the order by
// p and then q, and lets the CPU overlap their divisions and square roots.
func sweep(rows, rotation [][]float64) bool {
	const tolerance = 1e-15
	turned := false
	turns := make([]turn, 0, len(rows)/2)
	for sum := 1; sum <= 2*len(rows)-3; sum++ {
		turns = turns[:0]
		for p := max(0, sum-len(rows)+1); p < sum-p; p++ {
			alpha, beta, gamma := dots(rows[p], rows[sum-p])
			if math.Abs(gamma) <= float64(tolerance*math.Sqrt(float64(alpha*beta))) {
				continue
			}
			zeta := (beta - alpha) / float64(2*gamma)
			turns = append(turns, turn{p: p, q: sum - p, zeta: zeta})
		}

		for i := range turns {
			turns[i].c, turns[i].s = angleOf(turns[i].zeta)
		}
		for _, t := range turns {
			rotate(rows[t.p], rows[t.q], t.c, t.s)
			rotate(rotation[t.p], rotation[t.q], t.c, t.s)
			turned = true
		}
	}
	return turned
}

// angleOf returns the cosine and sine of the smaller angle whose double has the cotangent zeta.
func angleOf(zeta float64) (c, s float64) {
	t := 1 / (math.Abs(zeta) + math.Sqrt(1+float64(zeta*zeta)))
	if zeta < 0 {
		t = -t
	}
	c = 1 / math.Sqrt(1+float64(t*t))
	return c, float64(c * t)
}

// dots returns x·x, y·y and x·y. One loop overlaps the latencies of their sums.
func dots(x, y []float64) (xx, yy, xy float64) {
	for i, b := range y[:len(x)] {
		a := x[i]
		xx += float64(a * a)
		yy += float64(b * b)
		xy += float64(a * b)
	}
	return xx, yy, xy
}

func rotate(x, y []float64, c, s float64) {
	y = y[:len(x)]
	for i, a := range x {
		b := y[i]
		x[i] = float64(c*a) - float64(s*b)
		y[i] = float64(s*a) + float64(c*b)
	}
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
