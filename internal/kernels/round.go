package kernels

import "math"

// RoundingBlock is the number of consecutive elements that are rounded to the same unit.
const RoundingBlock = 256

// RoundBlock rounds a block to multiples of the power of two nearest to 2^-bits of its RMS, with ties to
// even. bits is at most 40. A block that has a non-finite value is left unchanged.
func RoundBlock(block []float32, bits uint8) {
	exponent, ok := unitOf(block, bits)
	if !ok {
		return
	}
	shifter := shifterOf(exponent)
	for i, v := range block {
		block[i] = float32(float64(float64(v)+shifter) - shifter)
	}
}

// unitOf returns the exponent of a block's unit, unless the block is zero or not finite.
func unitOf[F float32 | float64](block []F, bits uint8) (exponent int, ok bool) {
	squares := sumOfSquares(block)
	// The power of two at or below x·√2 is the one that is nearest to x on a logarithmic scale.
	_, exponent = math.Frexp(math.Sqrt(2 * squares / float64(len(block))))
	return exponent - 1 - int(bits), squares > 0 && squares < math.Inf(1)
}

// shifterOf returns a number whose last bit is the unit, so that adding it drops the lower bits.
func shifterOf(exponent int) float64 { return math.Ldexp(1.5, 52+exponent) }

// sumOfSquares sums in a fixed order. Four partial sums hide the latency of the additions.
func sumOfSquares[F float32 | float64](values []F) float64 {
	square := func(v F) float64 { return float64(float64(v) * float64(v)) }
	var a, b, c, d float64
	for ; len(values) >= 4; values = values[4:] {
		a += square(values[0])
		b += square(values[1])
		c += square(values[2])
		d += square(values[3])
	}
	for _, v := range values {
		a += square(v)
	}
	return (a + b) + (c + d)
}
