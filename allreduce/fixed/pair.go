package fixed

import (
	"github.com/dptune/dpt/internal/kernels"
	"github.com/dptune/dpt/internal/parallel"
)

// Pair is the exact sum of one or two contributions, which it holds as they are. It has the results of an
// [Accumulator], with half of the memory and a fifth of the memory traffic. The zero value is empty.
type Pair struct{ Terms [][]float32 }

// Add keeps values, unless it returns the *RangeError of [Accumulator.Add].
func (p *Pair) Add(values []float32, limit float64) error {
	err := parallel.For(parallel.Parts(len(values), len(values)), len(values), func(_, lo, hi int) error {
		if float64(kernels.Host.Largest(values[lo:hi])) < limit {
			return nil
		}
		return firstOutOfRange(lo, values[lo:hi], limit)
	})
	if err == nil {
		p.Terms = append(p.Terms, values)
	}
	return err
}

// Quotients is [Accumulator.Quotients] for a pair that is not empty.
func (p *Pair) Quotients(dst []float32, divisor float64) {
	parallel.Ranges(len(dst), len(dst), func(lo, hi int) {
		var second []float32
		if len(p.Terms) == 2 {
			second = p.Terms[1][lo:hi]
		}
		kernels.Host.DividePair(dst[lo:hi], p.Terms[0][lo:hi], second, divisor)
	})
}
