package adapter

import (
	"math"

	"github.com/dptune/dpt/internal/gauss"
)

// fitTemperature divides the discriminants, which are too confident to train from otherwise.
const fitTemperature = 6

// StatisticsSize returns the length of the result of Statistics.
func (c *HeadConfig) StatisticsSize() int { return c.Size() + c.Dim*(c.Dim+1)/2 }

// Statistics returns the sufficient statistics for Fit: the feature sum of each class, the class
// counts, and the lower triangle of Σ x·xᵀ. They are additive, so workers can all-reduce them like
// a gradient. Example i has features[i] and the valid class classes[i].
func (c *HeadConfig) Statistics(features [][]float64, classes []int32) []float32 {
	sums, x := make([]float64, c.StatisticsSize()), make([]float64, c.Dim)
	for n, class := range classes {
		sums[c.Classes*c.Dim+int(class)]++
		for i, v := range features[n] {
			x[i] = v / c.FeatureScale
			sums[int(class)*c.Dim+i] += x[i]
			addScaled(triangle(sums[c.Size():]).row(i), x, x[i])
		}
	}
	out := make([]float32, len(sums))
	for i, v := range sums {
		out[i] = float32(v)
	}
	return out
}

// Fit sets a single-label head's params by linear discriminant analysis, given the summed
// Statistics of at least one example, which it overwrites. With n examples, the within-class
// covariance is shrunk towards a multiple of the identity by Dim/(Dim+n). A class without examples
// gets zero weights.
func (c *HeadConfig) Fit(params []float32, statistics []float64) {
	d, head := c.Dim, c.View(params)
	counts, cov := statistics[c.Classes*d:c.Size()], triangle(statistics[c.Size():])
	n, center, total := 0.0, make([]float64, d), cov.trace(d)
	for _, count := range counts {
		n += count
	}
	for class, count := range counts {
		sum := statistics[class*d:][:d]
		addScaled(center, sum, 1/n)
		for i := range d {
			addScaled(cov.row(i), sum, -sum[i]/max(count, 1))
		}
	}

	// The floor keeps the covariance positive definite if no class has two distinct examples.
	variance := max(cov.trace(d), total/20, 1e-12) / n / float64(d)
	for i := range d {
		cov.row(i)[i] += float64(float64(d) * variance)
	}
	for i := range cov {
		cov[i] /= n + float64(d)
	}
	cov.cholesky(d)

	// With fewer examples than features, noise alone separates the classes by a margin proportional to
	// d/n. That would saturate the softmax and leave no gradient for the following steps.
	temperature := fitTemperature * max(1, float64(d)/n)
	for class, count := range counts {
		w, midpoint := make([]float64, d), make([]float64, d)
		for i := 0; i < d && count > 0; i++ {
			mean := statistics[class*d+i] / count
			w[i], midpoint[i] = (mean-center[i])/temperature, (mean+center[i])/2
		}
		cov.solve(w)
		for i, v := range w {
			head.Weight[class*d+i] = float32(v / c.FeatureScale)
		}
		prior := gauss.Log(max(count, 0.5) / n * classWeight(c.ClassWeights, class))
		head.Bias[class] = float32(prior - dot(w, midpoint))
	}
}

// triangle is a packed lower-triangular or symmetric matrix. LAPACK is not used because its results
// depend on the platform.
type triangle []float64

func (t triangle) row(i int) []float64 { return t[i*(i+1)/2:][:i+1] }

func (t triangle) trace(n int) (sum float64) {
	for i := range n {
		sum += t.row(i)[i]
	}
	return sum
}

// cholesky replaces a positive definite n×n matrix with the factor L of L·Lᵀ.
func (t triangle) cholesky(n int) {
	for i := range n {
		row := t.row(i)
		t.substitute(row[:i])
		row[i] = math.Sqrt(row[i] - dot(row[:i], row))
	}
}

// substitute replaces x with L⁻¹·x.
func (t triangle) substitute(x []float64) {
	for i := range x {
		x[i] = (x[i] - dot(x[:i], t.row(i))) / t.row(i)[i]
	}
}

// solve replaces x with (L·Lᵀ)⁻¹·x.
func (t triangle) solve(x []float64) {
	t.substitute(x)
	for i := len(x) - 1; i >= 0; i-- {
		x[i] /= t.row(i)[i]
		addScaled(x[:i], t.row(i), -x[i])
	}
}

// dot multiplies x with the first len(x) elements of y.
func dot(x, y []float64) (sum float64) {
	for i, v := range y[:len(x)] {
		sum += float64(x[i] * v)
	}
	return sum
}

// addScaled adds scale times the first len(dst) elements of src to dst.
func addScaled(dst, src []float64, scale float64) {
	for i, v := range src[:len(dst)] {
		dst[i] += float64(scale * v)
	}
}
