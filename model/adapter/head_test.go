package adapter

import (
	"math"
	"testing"
)

func TestExp(t *testing.T) {
	for x := -45.0; x <= 0; x += 0.0625 {
		if got, want := exp(x), math.Exp(x); math.Abs(got/want-1) > 1e-14 {
			t.Errorf("exp(%v): got %v, want %v", x, got, want)
		}
	}
}
