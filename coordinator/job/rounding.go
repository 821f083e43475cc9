package job

import (
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

// These are the typical bits of an element in the all-reduce's encoding.
const exactElementBits, roundedElementBits = 40, 4

// CanRoundGradients reports whether the method has an adapter in every layer, whose exact gradient
// is slow to send. The answer must not depend on the adapter's size: an exact element takes ten
// times the bits of a rounded one, so a smaller adapter would then send more than a larger one.
func (s Settings) CanRoundGradients() bool { return s.Method == adapter.MethodLoRA || s.PerLayer() }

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
