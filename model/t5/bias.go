package t5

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

// RelativeBucket returns the bias table row for a relative position (key minus query). The encoder
// is bidirectional and the decoder is not.
func (c Config) RelativeBucket(distance int, bidirectional bool) int {
	return bucket(distance, bidirectional, c.RelativeBuckets, c.RelativeDistance)
}

// distances returns the range to which relative positions are clamped.
func (c Config) distances(bidirectional bool) (lo, hi int) {
	if bidirectional {
		return -c.RelativeDistance, c.RelativeDistance
	}
	return -c.RelativeDistance, 0
}

// expandBias converts a table [buckets, heads] to one value per distance, [heads, hi-lo+1].
func (c Config) expandBias(table []float32, bidirectional bool) []float32 {
	lo, hi := c.distances(bidirectional)
	span := hi - lo + 1
	values := make([]float32, c.NumHeads*span)
	for d := lo; d <= hi; d++ {
		b := c.RelativeBucket(d, bidirectional)
		for h := range c.NumHeads {
			values[h*span+d-lo] = table[b*c.NumHeads+h]
		}
	}
	return values
}

func newBias(eng engine.Engine, cfg Config, table []float32, bidirectional bool) (engine.Bias, error) {
	lo, hi := cfg.distances(bidirectional)
	return eng.NewBias(cfg.NumHeads, lo, hi, cfg.expandBias(table, bidirectional))
}
