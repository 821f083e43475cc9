package optim

import "math"

// gridBlock is the number of consecutive parameters that share a unit.
const gridBlock = 256

// Grid rounds gradients to a few bits of the scale by which AdamW divides them. The unit is a power
// of two that nearby parameters share, so an exact sum of rounded gradients has few significant
// bits. Nothing is clipped: a large element keeps all of its high bits.
//
// The zero value rounds nothing.
type Grid struct {
	// units holds the largest unit of each block at a weight of 1, or 0 if the block stays exact.
	units []float64
}

// Grid returns the grid for the step that follows s. A block's unit is at most 2^-bits of the
// geometric mean of its √V, after bias correction. Zeros in V make the unit much smaller, and a
// block without any second moment stays exact. If bits is 0, the grid rounds nothing.
func (c Config) Grid(s *State, bits int) Grid {
	if bits == 0 || s.Step == 0 {
		return Grid{}
	}

	const mantissaBits, exponentBias = 23, 127
	correction := 1 - power(c.Beta2, s.Step)
	units := make([]float64, (len(s.V)+gridBlock-1)/gridBlock)
	for i := range units {
		block := blockAt(s.V, i)
		exponents := 0
		for _, v := range block {
			exponents += int(math.Float32bits(v) >> mantissaBits)
		}
		if exponents > 0 {
			moment := math.Ldexp(1, exponents/len(block)-exponentBias)
			units[i] = math.Ldexp(math.Sqrt(moment/correction), -bits)
		}
	}
	return Grid{units}
}

// Round rounds grad in place, to the nearest multiples of its blocks' units. grad has one element
// per parameter, and is about weight times as large as the gradients that Update receives.
func (g Grid) Round(grad []float32, weight float64) {
	for i, unit := range g.units {
		scaled := float64(unit * weight)
		if scaled == 0 {
			continue
		}

		// The last bit of shifter is the power of two at or below scaled, so adding it drops lower bits.
		_, exponent := math.Frexp(scaled)
		shifter := math.Ldexp(1.5, 52+exponent-1)
		block := blockAt(grad, i)
		for j, x := range block {
			block[j] = float32(float64(float64(x)+shifter) - shifter)
		}
	}
}

func blockAt(values []float32, i int) []float32 {
	return values[i*gridBlock : min((i+1)*gridBlock, len(values))]
}
