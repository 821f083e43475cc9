package job

import (
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

const (
	// roundedBits keeps the rounding error of a batch's gradient below 2% of its typical size.
	roundedBits = 4
	// minRoundedParameters is the size from which a gradient takes a second to all-reduce at 10 Mbit/s.
	minRoundedParameters = 1 << 17
	// These are the typical bytes of an element in the all-reduce's encoding.
	exactElementSize, roundedElementSize = 5, 2
)

// gradientBits returns Spec.GradientBits for an adapter with the given number of parameters. The
// unit of rounding comes from the second moments, which only AdamW has.
func gradientBits(s Settings, parameters int) int {
	largeLoRA := s.Method == adapter.MethodLoRA && parameters >= minRoundedParameters
	if s.RoundsGradients && largeLoRA && s.Optimizer != optim.Muon {
		return roundedBits
	}
	return 0
}

// GradientSize estimates the bytes of a step's gradient in the all-reduce's encoding.
func (s Spec) GradientSize() int {
	if s.GradientBits > 0 {
		return roundedElementSize * s.Parameters
	}
	return exactElementSize * s.Parameters
}
