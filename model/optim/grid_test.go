package optim

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
)

// stateWithMoments returns a state after so many steps that V needs no bias correction.
func stateWithMoments(v []float32) *State { return &State{Step: 1 << 20, V: v} }

func repeat(x float32, n int) []float32 { return slices.Repeat([]float32{x}, n) }

func TestGridRoundsToNearestUnit(t *testing.T) {
	infinity := float32(math.Inf(1))
	for name, test := range map[string]struct {
		state      *State
		bits       int
		weight     float64
		grad, want []float32
	}{
		"a unit of 1/4": {
			state: stateWithMoments(repeat(16, 4)), bits: 4, weight: 1,
			grad: []float32{0.1, 0.15, -0.4, 1000.3}, want: []float32{0, 0.25, -0.5, 1000.25},
		},
		"the weight scales the unit down to a power of two": {
			state: stateWithMoments(repeat(16, 2)), bits: 4, weight: 7,
			grad: []float32{0.6, 2.9}, want: []float32{1, 3},
		},
		"an outlier barely changes the unit": {
			state: stateWithMoments(append(repeat(16, 31), 1e9)), bits: 4, weight: 1,
			grad: repeat(0.3, 32), want: repeat(0.25, 32),
		},
		"the first moments are corrected for their bias": {
			state: &State{Step: 1, V: []float32{1. / 32}}, bits: 4, weight: 1,
			grad: []float32{0.3}, want: []float32{0.25},
		},
		"each block has its own unit": {
			state: stateWithMoments(append(repeat(16, gridBlock), 256)), bits: 4, weight: 1,
			grad: repeat(0.7, gridBlock+1), want: append(repeat(0.75, gridBlock), 1),
		},
		"an overflow stays visible": {
			state: stateWithMoments([]float32{16}), bits: 4, weight: 1,
			grad: []float32{infinity}, want: []float32{infinity},
		},
		"no second moment": {
			state: stateWithMoments([]float32{0}), bits: 4, weight: 1,
			grad: []float32{1e-30}, want: []float32{1e-30},
		},
		"no bits": {
			state: stateWithMoments([]float32{16}), weight: 1,
			grad: []float32{0.1}, want: []float32{0.1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			NewAdamW(1, 0).Grid(test.state, test.bits).Round(test.grad, test.weight)
			assert.Equal(t, test.want, test.grad)
		})
	}
}
