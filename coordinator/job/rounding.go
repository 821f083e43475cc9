package job

import (
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

const (
	// minRoundedParameters is the size from which a gradient takes a second to all-reduce at 10 Mbit/s.
	minRoundedParameters = 1 << 17
	// These are the typical bits of an element in the all-reduce's encoding.
	exactElementBits, roundedElementBits = 40, 4
)

// roundsGradients returns Spec.RoundsGradients for an adapter with the given number of parameters.
// A prompt at the input is always exact, and so is full fine-tuning.
func roundsGradients(s Settings, parameters int) bool {
	inEveryLayer := s.Method == adapter.MethodLoRA || s.PerLayer()
	return s.RoundsGradients && inEveryLayer && parameters >= minRoundedParameters
}

// GradientSize estimates the bytes of a step's gradient in the all-reduce's encoding.
func (s Spec) GradientSize() int {
	if s.RoundsGradients {
		return roundedElementBits * s.Parameters / 8
	}
	return exactElementBits * s.Parameters / 8
}

// RelativeGradientSize returns the size of a step's gradient as a multiple of GradientSize. The
// first rounded gradients are more precise than the others.
func (s Spec) RelativeGradientSize(step int64) float64 {
	if !s.RoundsGradients {
		return 1
	}
	return 1 + float64(optim.ExtraBits(step-1))/roundedElementBits
}
