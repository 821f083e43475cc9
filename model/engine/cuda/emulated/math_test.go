package emulated

import (
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// distance returns the error in float32 ULP, which is infinite for an unexpected NaN.
func distance(got float32, want float64) float64 {
	if math.IsNaN(want) || math.IsInf(float64(float32(want)), 0) || want == 0 {
		if got == float32(want) || math.IsNaN(want) && got != got {
			return 0
		}
		return math.Inf(1)
	}
	if math.IsNaN(float64(got)) {
		return math.Inf(1)
	}

	_, exponent := math.Frexp(want)
	return math.Abs(float64(got)-want) / math.Ldexp(1, max(exponent, -125)-24)
}

// TestFunctions tests kernels/math.cuh against float64 at all magnitudes.
func TestFunctions(t *testing.T) {
	x := []float32{0, float32(math.Inf(1)), float32(math.Inf(-1)), float32(math.NaN()), 88.72, 88.73, -86.6, -200, -1}
	for bits := uint32(1); bits < 0x7f800000; bits += 9973 {
		x = append(x, math.Float32frombits(bits), -math.Float32frombits(bits))
	}
	for v := -90.0; v < 90; v += 0.00037 {
		x = append(x, float32(v))
	}
	y, failure := newProbe(t, false).run(t, x, "functions", (len(x)+63)/64, 64, 0, len(x)*4)
	require.Empty(t, failure)

	for f, function := range []struct {
		name   string
		want   func(float64) float64
		most   float64
		except func(x float32) bool
	}{
		{"exp32", math.Exp, 1, func(x float32) bool { return x < -86.64 }},
		{"log32", math.Log, 1, nil},
		{"tanh32", math.Tanh, 2, nil},
		{"rsqrt32", func(x float64) float64 { return 1 / math.Sqrt(x) }, 1.5, nil},
	} {
		var worst float64
		var at float32
		for i, x := range x {
			got := y[i*4+f]
			want := function.want(float64(x))
			if function.except != nil && function.except(x) {
				assert.Zerof(t, got, "%s(%v)", function.name, x)
			} else if d := distance(got, want); d > worst {
				worst, at = d, x
			}
		}

		t.Logf("%s: maximum error of %.3f ULP at %v", function.name, worst, at)
		assert.LessOrEqualf(t, worst, function.most, "%s(%v)", function.name, at)
	}
}
