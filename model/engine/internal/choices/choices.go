// Package choices lays out the operands of Engine.Choose for the C and CUDA kernels.
package choices

import (
	"math"
	"slices"

	"github.com/dptune/dpt/model/engine"
)

// headerWords is the size of dpt_choice in kernels.h, and of Choice in choose.cu.
const headerWords = 11

// Candidate is a result of the kernels.
type Candidate struct {
	column int32
	logit  float32
}

// Pack returns a header for each row, followed by the rows' forbidden and penalized columns. It reuses
// the memory of words.
func Pack(words []int32, rows []engine.Choice, cols int) []int32 {
	words = slices.Grow(words[:0], headerWords*len(rows))[:headerWords*len(rows)]
	firstCandidate := 0
	for i, c := range rows {
		header := [headerWords]int32{
			int32(len(words)), int32(len(c.Forbidden)), int32(len(c.Penalized)), int32(firstCandidate), int32(c.Best),
		}
		if d := c.Draw; d != nil {
			copy(header[5:], []int32{
				factor(d.Penalty), factor(1 / d.Temperature), int32(min(d.TopK, cols)), factor(d.TopP),
				int32(d.Seed), int32(d.Seed >> 32),
			})
		}

		copy(words[headerWords*i:], header[:])
		words = append(append(words, c.Forbidden...), c.Penalized...)
		firstCandidate += c.Candidates()
	}
	return words
}

// factor returns the bits of a positive number as a float32 that is neither 0 nor ∞, whose products with
// the other would be NaN.
func factor(v float64) int32 { return int32(math.Float32bits(float32(min(max(v, 1e-30), 1e30)))) }

// Unpack converts the kernels' results.
func Unpack(dst []engine.Candidate, results []Candidate) {
	for i, c := range results {
		dst[i] = engine.Candidate{Column: c.column, Logit: float64(c.logit)}
	}
}
