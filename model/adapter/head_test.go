package adapter

import (
	"math"
	"testing"

	"github.com/dptune/dpt/internal/gauss"
)

func TestExp(t *testing.T) {
	for x := -45.0; x <= 0; x += 0.0625 {
		if got, want := exp(x), math.Exp(x); math.Abs(got/want-1) > 1e-14 {
			t.Errorf("exp(%v): got %v, want %v", x, got, want)
		}
	}
}

// The classes differ only in x₁-x₀ and share strong noise, so the nearest class mean would fail.
// The third class has no examples, and the third feature is constant.
func TestFitSeparatesCorrelatedFeatures(t *testing.T) {
	for _, n := range []int{1, 2, 2000} {
		c := &HeadConfig{Classes: 3, Dim: 3, FeatureScale: 2}
		noise := make([]float32, n)
		gauss.New(1, "noise").FillUniform(noise, 3)
		var features [][]float64
		var classes []int32
		for i, v := range noise {
			features = append(features, []float64{float64(v), float64(v) + float64(i%2), 1})
			classes = append(classes, int32(i%2))
		}
		var sums []float64
		for _, v := range c.Statistics(features, classes) {
			sums = append(sums, float64(v))
		}
		params := make([]float32, c.Size())
		c.Fit(params, sums)
		h := c.View(params)
		if err := h.Validate(c.Dim); err != nil {
			t.Fatal(err)
		}
		for i, x := range features {
			if got := h.Predict(h.Losses(x))[0]; got != classes[i] {
				t.Fatalf("example %d of %d: got class %d, want %d", i, n, got, classes[i])
			}
		}
	}
}
