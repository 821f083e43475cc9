package selftest

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/nn"
)

func TestGradientCheckRejectsWhatRoundingCannotCause(t *testing.T) {
	want := nn.RandomTensor(1, "gradient", []int{4096}, 0, 1)
	noise := nn.RandomTensor(1, "noise", []int{4096}, 0, 1)
	for _, c := range []struct {
		name          string
		factor, noise float32
		passes        bool
	}{
		{"the largest rounding errors seen", 1, 0.5, true},
		{"zeros", 0, 0, false},
		{"half", 0.5, 0, false},
		{"one and a half", 1.5, 0, false},
		{"negated", -1, 0, false},
		{"unrelated", 0, 1, false},
	} {
		got := make([]float32, len(want))
		for i := range got {
			got[i] = c.factor*want[i] + c.noise*noise[i]
		}
		assert.Equal(t, c.passes, checkGradient(got, want, BFloat16Bounds).Passed, c.name)
	}
}
