package optim

import (
	"slices"

	"github.com/dptune/dpt/model/internal/linalg"
)

// LBFGS minimizes a smooth convex function with limited-memory BFGS and a backtracking line search
// (Nocedal and Wright, Numerical Optimization, algorithms 7.4 and 3.1).
type LBFGS struct {
	// Func returns the value, which must be positive, and a newly allocated gradient at x.
	Func func(x []float64) (value float64, grad []float64, err error)
	// Precondition returns a new vector: v times a positive definite approximation of the inverse
	// Hessian, up to a constant factor.
	Precondition func(v []float64) []float64
	// Tolerance ends the search once the predicted decrease is below this fraction of the value.
	Tolerance float64
	MaxCalls  int // MaxCalls limits the calls of Func.
}

// lbfgsMemory is the number of steps from which the curvature is estimated.
const lbfgsMemory = 10

// curvature is a step s, the resulting change y of the gradient, and their product.
type curvature struct {
	s, y []float64
	sy   float64
}

// Minimize replaces x with the best point that it finds, and reports whether that met Tolerance.
func (l LBFGS) Minimize(x []float64) (converged bool, err error) {
	value, grad, err := l.Func(x)
	if err != nil {
		return false, err
	}

	var history []curvature
	scale := 1.0
	calls := 1
	for {
		direction := l.direction(grad, history, scale)
		slope := linalg.Dot(grad, direction)
		// A short history underestimates the remaining decrease.
		if !(slope > 0) || (len(history) > 2 && slope <= float64(l.Tolerance*value)) {
			return true, nil
		}

		var next, nextGrad []float64
		var nextValue float64
		for step := 1.0; ; step /= 4 {
			if float64(step*slope) < float64(1e-8*value) {
				return true, nil // The decrease would be lost in the rounding of Func.
			}

			calls++
			if calls > l.MaxCalls {
				return false, nil
			}

			next = slices.Clone(x)
			linalg.AddScaled(next, direction, -step)
			nextValue, nextGrad, err = l.Func(next)
			if err != nil {
				return false, err
			}
			if nextValue <= value-float64(1e-4*float64(step*slope)) {
				break
			}
		}

		c := curvature{s: slices.Clone(next), y: slices.Clone(nextGrad)}
		linalg.AddScaled(c.s, x, -1)
		linalg.AddScaled(c.y, grad, -1)
		c.sy = linalg.Dot(c.s, c.y)
		if c.sy > 0 {
			excess := max(0, len(history)+1-lbfgsMemory)
			history = append(history[excess:], c)
			scale = c.sy / linalg.Dot(c.y, l.Precondition(c.y))
		}

		copy(x, next)
		value = nextValue
		grad = nextGrad
	}
}

// direction multiplies grad by the estimate of the inverse Hessian.
func (l LBFGS) direction(grad []float64, history []curvature, scale float64) []float64 {
	q := slices.Clone(grad)
	alphas := make([]float64, len(history))
	for i, c := range slices.Backward(history) {
		alphas[i] = linalg.Dot(c.s, q) / c.sy
		linalg.AddScaled(q, c.y, -alphas[i])
	}

	q = l.Precondition(q)
	for i := range q {
		q[i] *= scale
	}

	for i, c := range history {
		linalg.AddScaled(q, c.s, alphas[i]-linalg.Dot(c.y, q)/c.sy)
	}
	return q
}
