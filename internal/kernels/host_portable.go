package kernels

import (
	"math"
	"math/bits"
	"slices"
)

// Portable implements Loops in Go. It is the reference for host_impl.h, and replaces it without cgo.
type Portable struct{}

func (Portable) AllFinite(x []float32) bool {
	return !slices.ContainsFunc(x, func(v float32) bool { return v-v != 0 })
}

func (Portable) Largest(x []float32) float32 {
	var largest uint32
	for _, v := range x {
		largest = max(largest, math.Float32bits(v)&^(1<<31))
	}
	return math.Float32frombits(largest)
}

func (Portable) SumSquares(x []float32) (sum float64) {
	for _, v := range x {
		sum += float64(float64(v) * float64(v))
	}
	return sum
}

func (Portable) Scale(x []float32, factor float32) {
	for i := range x {
		x[i] *= factor
	}
}

func (Portable) AdamW(params, first, second, grad []float32, k AdamWScalars) {
	for i, g := range grad {
		first[i] += float32(k.Weight1 * (g - first[i]))
		second[i] = float32(k.Beta2*second[i]) + float32(float32(k.Weight2*g)*g)
		denominator := float32(float32(math.Sqrt(float64(second[i])))/k.Root2) + k.Epsilon
		params[i] = float32(k.Decay*params[i]) + float32(float32(k.StepSize*first[i])/denominator)
	}
}

// These are the biased float32 exponents of 2^-73, whose last bit is the fixed-point unit, and of
// 2^31, the end of the range.
const fixedExact, fixedEnd = 127 - 73, 127 + 31

func (Portable) AddFixed(words []uint64, values []float32) (largest float32, overflow bool) {
	var largestBits uint32
	var overflows uint64
	for i, v := range values {
		magnitude := math.Float32bits(v) &^ (1 << 31)
		largestBits = max(largestBits, magnitude)
		low, high := magnitudeToFixed(magnitude)

		// A negative value is subtracted by the identity w - x = ^(^w + x).
		sign := -uint64(math.Float32bits(v) >> 31)
		oldHigh := words[2*i+1] ^ sign
		low, carry := bits.Add64(low, words[2*i]^sign, 0)
		high += oldHigh + carry
		overflows |= ^oldHigh & high
		words[2*i] = low ^ sign
		words[2*i+1] = high ^ sign
	}
	return math.Float32frombits(largestBits), overflows>>63 != 0
}

// magnitudeToFixed converts the bits of a float32 without a sign. It returns zero beyond the range.
func magnitudeToFixed(magnitude uint32) (low, high uint64) {
	exponent := magnitude >> 23
	switch {
	case exponent >= fixedEnd:
		return 0, 0
	case exponent < fixedExact:
		// The addition rounds to a multiple of the unit, and leaves that multiple in the low bits.
		return uint64(math.Float32bits(math.Float32frombits(magnitude)+0x1p-73) - fixedExact<<23), 0
	}

	// A shift count that has wrapped around gives zero.
	significand := uint64(magnitude&(1<<23-1) | 1<<23)
	shift := exponent - fixedExact
	return significand << shift, significand>>(64-shift) | significand<<(shift-64)
}

func (Portable) DivideFixed(dst []float32, words []uint64, divisor float64) {
	for i := range dst {
		dst[i] = float32(FixedToFloat64(words[2*i], words[2*i+1]) / divisor)
	}
}

func (p Portable) DividePair(dst, a, b []float32, divisor float64) {
	for i := range dst {
		var word [2]uint64
		p.AddFixed(word[:], a[i:i+1])
		if b != nil {
			p.AddFixed(word[:], b[i:i+1])
		}
		p.DivideFixed(dst[i:i+1], word[:], divisor)
	}
}

func (Portable) RoundFixed(words []uint64, bits uint8) {
	var buffer [RoundingBlock]float64
	values := buffer[:len(words)/2]
	for i := range values {
		values[i] = FixedToFloat64(words[2*i], words[2*i+1])
	}
	exponent, ok := unitOf(values, bits)
	if !ok || exponent < -96 { // Such numbers are multiples of the unit already.
		return
	}

	// The addition rounds to a multiple of the unit, and leaves that multiple in the low bits.
	shifter := shifterOf(exponent)
	shift := uint(exponent + 96)
	for i, v := range values {
		multiple := int64(math.Float64bits(v+shifter) - math.Float64bits(shifter))
		words[2*i] = uint64(multiple << shift)
		words[2*i+1] = uint64(multiple >> (64 - min(shift, 64)) << (max(shift, 64) - 64))
	}
}

// FixedToFloat64 returns a fixed-point number (see [Loops]), rounded to nearest even.
func FixedToFloat64(low, high uint64) float64 {
	// The three parts have 44, 42 and 42 bits, so each converts exactly. The middle one gets a spare bit.
	const low42 = 1<<42 - 1
	top := int64(high) >> 20
	middle := int64((high<<22|low>>42)&low42) << 1
	bottom := int64(low & low42)

	// Only one addition may round. Within ±1/2, the first is exact. Beyond that, the bottom part can
	// only break a tie, which the spare bit does in its place.
	if large := (high+1<<31)>>32 != 0; large && bottom != 0 {
		middle |= 1
		bottom = 0
	}
	return float64(float64(top)*0x1p-12) + float64(float64(middle)*0x1p-55) + float64(float64(bottom)*0x1p-96)
}

func (Portable) AddColumns(sum, columns, weights []int32) {
	for j, weight := range weights {
		for i, v := range columns[j*len(sum):][:len(sum)] {
			sum[i] += weight * v
		}
	}
}

func (Portable) DotColumns(dots []int64, columns []int32, stride int, x []int32) {
	for j := range dots {
		dots[j] = 0
		for i, v := range columns[j*stride:][:len(x)] {
			dots[j] += int64(v) * int64(x[i])
		}
	}
}

func (Portable) Transpose(dst, src []float32, rows, cols int) {
	for i := range rows {
		for j, v := range src[i*cols:][:cols] {
			dst[j*rows+i] = v
		}
	}
}
