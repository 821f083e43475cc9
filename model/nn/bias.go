package nn

import (
	"github.com/dptune/dpt/internal/gauss"
	"github.com/dptune/dpt/model/engine"
)

// bucket maps a relative position (key minus query) to a row of the bias table. Buckets are exact
// for small distances and logarithmic up to maxDistance; larger distances share the last one.
// Bucket boundaries depend on rounding, so it uses float32 wherever
// T5Attention._relative_position_bucket does.
func bucket(distance int, bidirectional bool, buckets, maxDistance int) int {
	first := 0
	if bidirectional {
		buckets /= 2
		if distance > 0 {
			first = buckets
		}
		distance = max(distance, -distance)
	} else {
		distance = max(-distance, 0)
	}

	exact := buckets / 2
	if distance < exact {
		return first + distance
	}

	l := float32(gauss.Log(float64(float32(distance) / float32(exact))))
	l /= float32(gauss.Log(float64(maxDistance) / float64(exact)))
	l *= float32(buckets - exact)
	return first + min(exact+int(l), buckets-1)
}

// Buckets describes T5's relative position bias, a table [Count, Heads].
type Buckets struct {
	Count, Heads, MaxDistance int
	Bidirectional             bool
}

// Of returns the table row for a relative position (key minus query).
func (b Buckets) Of(distance int) int {
	return bucket(distance, b.Bidirectional, b.Count, b.MaxDistance)
}

// Distances returns the range to which relative positions are clamped.
func (b Buckets) Distances() (lo, hi int) {
	if b.Bidirectional {
		return -b.MaxDistance, b.MaxDistance
	}
	return -b.MaxDistance, 0
}

// Expand converts a table to one value per distance, [Heads, hi-lo+1].
func (b Buckets) Expand(table []float32) []float32 {
	lo, hi := b.Distances()
	span := hi - lo + 1
	values := make([]float32, b.Heads*span)
	for d := lo; d <= hi; d++ {
		row := b.Of(d)
		for h := range b.Heads {
			values[h*span+d-lo] = table[row*b.Heads+h]
		}
	}
	return values
}

// RelativeBias loads a relative position bias.
func (l *Loader) RelativeBias(name string, b Buckets) engine.Bias {
	lo, hi := b.Distances()
	return Load(l, name, []int{b.Count, b.Heads}, func(table []float32) (engine.Bias, error) {
		return l.Pass.Engine.NewBias(b.Heads, lo, hi, b.Expand(table))
	})
}
