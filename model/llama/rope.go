package llama

import (
	"fmt"
	"math"

	"github.com/dptune/dpt/internal/gauss"
)

// RoPE configures rotary position embeddings (Su et al., 2021).
type RoPE struct {
	Type    string  `json:"rope_type"` // "default" or "llama3"
	Theta   float64 `json:"rope_theta"`
	Partial float64 `json:"partial_rotary_factor"`

	// Llama 3 divides low frequencies by Factor.
	Factor            float64 `json:"factor"`
	LowFactor         float64 `json:"low_freq_factor"`
	HighFactor        float64 `json:"high_freq_factor"`
	OriginalPositions float64 `json:"original_max_position_embeddings"`
}

func (r RoPE) validate() error {
	switch {
	case r.Type != "default" && r.Type != "llama3":
		return fmt.Errorf("rope_type is %q, want \"default\" or \"llama3\"", r.Type)
	case r.Theta < 1 || r.Theta > 1e30:
		return fmt.Errorf("rope_theta is %v, want 1 to 1e30", r.Theta)
	case r.Partial != 1:
		return fmt.Errorf("partial_rotary_factor is %v, want 1", r.Partial)
	case r.Type == "llama3" &&
		(r.Factor < 1 || r.LowFactor <= 0 || r.HighFactor <= r.LowFactor || r.OriginalPositions < 1):
		return fmt.Errorf("rope_type llama3 has factor %v, low_freq_factor %v, high_freq_factor %v and "+
			"original_max_position_embeddings %v, want at least 1, more than 0, more than the low one and at least 1",
			r.Factor, r.LowFactor, r.HighFactor, r.OriginalPositions)
	}
	return nil
}

// frequencies returns the angle per position of each pair of a head's columns. Like Transformers,
// it rounds to float32.
func (r RoPE) frequencies(headDim int) []float32 {
	all := make([]float32, headDim/2)
	for i := range all {
		exponent := float64(float32(2*i) / float32(headDim))
		all[i] = 1 / float32(gauss.Exp(float64(exponent*gauss.Log(r.Theta))))
		if r.Type == "llama3" {
			f := float64(all[i])
			turns := r.OriginalPositions * f / (2 * math.Pi)
			kept := min(max((turns-r.LowFactor)/(r.HighFactor-r.LowFactor), 0), 1)
			all[i] = float32((1-kept)*f/r.Factor + float64(kept*f))
		}
	}

	return all
}

// rotations holds the operands of Engine.Rotate for the positions that have been used.
type rotations struct {
	frequencies []float32
	table       []float32
}

// of returns the cosines of a position's angles, followed by their sines.
func (r *rotations) of(position int) []float32 {
	half := len(r.frequencies)
	for p := len(r.table) / (2 * half); p <= position; p++ {
		row := make([]float32, 2*half)
		for i, f := range r.frequencies {
			sin, cos := sincos(float64(float32(float32(p) * f)))
			row[i] = float32(cos)
			row[half+i] = float32(sin)
		}
		r.table = append(r.table, row...)
	}
	return r.table[position*2*half:][:2*half]
}

// sincos is like math.Sincos, but has the same result on all platforms. It sums the Taylor series.
func sincos(x float64) (sin, cos float64) {
	x = math.Remainder(x, 2*math.Pi)
	term := 1.0
	for n := 0.0; n < 32; n += 2 {
		cos += term
		term = term * x / (n + 1)
		sin += term
		term = -term * x / (n + 2)
	}
	return sin, cos
}
