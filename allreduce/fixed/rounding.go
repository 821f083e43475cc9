package fixed

import (
	"slices"

	"github.com/dptune/dpt/internal/kernels"
	"github.com/dptune/dpt/internal/parallel"
)

// A large vector can be rounded to a few bits per element, which the wire encoding exploits. Each
// block of elements is rounded to multiples of its own unit, a power of two. That happens twice: to
// each contribution, and to the exact sum of the rounded contributions. Neither depends on which
// member computes it, so the result remains independent of the group.

// RoundingBlock is the number of consecutive elements that share a unit.
const RoundingBlock = kernels.RoundingBlock

// Rounding describes the precision of a vector. The zero value keeps it exact.
type Rounding struct {
	// Elements is the number of leading elements that are rounded.
	Elements int
	// Bits holds the precision of each block of these elements. With b bits, the unit is the power of
	// two that is nearest to 2^-b times the block's RMS. An independent Gaussian element then takes
	// about 2.2 + b bits on the wire.
	Bits []uint8

	columns []uint8 // columns holds the width of each block's matrix, or 1.
}

// NewRounding returns a rounding that gives each of the elements the same precision.
func NewRounding(elements int, bits uint8) Rounding {
	return Rounding{
		Elements: elements,
		Bits:     slices.Repeat([]uint8{bits}, blocksOf(elements)),
		columns:  slices.Repeat([]uint8{1}, blocksOf(elements)),
	}
}

// SetBits sets the bits of every block that has an element in [lo, hi).
func (r Rounding) SetBits(lo, hi int, bits uint8) {
	for i := lo / RoundingBlock; i < blocksOf(hi); i++ {
		r.Bits[i] = bits
	}
}

// SetMatrix declares that the elements in [lo, hi) are a row-major matrix. If it is tall and its
// columns are correlated, it then takes fewer bytes on the wire. The sums do not change.
func (r Rounding) SetMatrix(lo, hi, columns int) {
	for i := blocksOf(lo); i < hi/RoundingBlock && columns <= maxColumns; i++ {
		r.columns[i] = uint8(columns)
	}
}

// run returns the end of the run that starts at element lo, and the number of its columns. If that
// is 0, the elements are not rounded. A run consists of whole blocks, and ends at hi at the latest.
func (r Rounding) run(lo, hi int) (end, columns int) {
	first := lo / RoundingBlock
	limit := min(hi, r.Elements, lo+maxRunBlocks*RoundingBlock)
	if lo+RoundingBlock > limit {
		return hi, 0
	}

	end = lo
	for end+RoundingBlock <= limit && r.columns[end/RoundingBlock] == r.columns[first] {
		end += RoundingBlock
	}
	columns = int(r.columns[first])
	if end-lo < minRowsPerColumn*columns*columns {
		columns = 1
	}
	return end, columns
}

// Slice returns the rounding of the elements in [lo, hi). Each bound must be a multiple of
// RoundingBlock, or at least r.Elements.
func (r Rounding) Slice(lo, hi int) Rounding {
	lo, hi = min(lo, r.Elements), min(hi, r.Elements)
	first, end := blocksOf(lo), blocksOf(hi)
	return Rounding{Elements: hi - lo, Bits: r.Bits[first:end], columns: r.columns[first:end]}
}

// Round rounds a contribution in place, with ties to even. A block that has a non-finite value is
// left unchanged.
func (r Rounding) Round(values []float32) {
	parallel.Ranges(len(r.Bits), r.Elements, func(first, end int) {
		for i := first; i < end; i++ {
			block := values[i*RoundingBlock : min((i+1)*RoundingBlock, r.Elements)]
			kernels.RoundBlock(block, r.Bits[i])
		}
	})
}

// SetRounding makes each later all-reduce of a return the rounded sum. All members must set the
// same rounding, and should apply [Rounding.Round] to their contributions. [Limit] must be given
// twice the number of contributions, so that the rounded sum cannot overflow.
func (a *Accumulator) SetRounding(r Rounding) { a.rounding = r }

// Granule returns the number of elements that the chunks of an all-reduce must keep together.
func (a *Accumulator) Granule() int {
	if a.rounding.Elements > 0 {
		return RoundingBlock
	}
	return 1
}

// RoundSums rounds the complete sums of a chunk, whose range is [lo, hi).
func (a *Accumulator) RoundSums(lo, hi int) {
	hi = min(hi, a.rounding.Elements)
	if lo >= hi {
		return
	}

	parallel.Ranges(blocksOf(hi-lo), hi-lo, func(first, end int) {
		for i := first; i < end; i++ {
			words := a.words[lo+i*RoundingBlock : min(lo+(i+1)*RoundingBlock, hi)]
			kernels.Host.RoundFixed(halvesOf(words), a.rounding.Bits[lo/RoundingBlock+i])
		}
	})
}

func blocksOf(elements int) int { return (elements + RoundingBlock - 1) / RoundingBlock }
