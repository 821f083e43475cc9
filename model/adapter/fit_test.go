package adapter

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// fitBatches returns 10 batches of rows examples, which draw fills.
func fitBatches(rows int, draw func(r *rand.Rand) (x []float32, target []int32)) (batches []FitBatch) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 10 {
		b := FitBatch{Index: i}
		for range rows {
			x, target := draw(r)
			b.Features = append(b.Features, x...)
			b.Targets = append(b.Targets, target)
		}
		batches = append(batches, b)
	}
	return batches
}

func fit(t *testing.T, c HeadConfig, batches []FitBatch) (*Head, FitResult) {
	t.Helper()
	c.FeatureScale = 1
	c.Fit = &FitConfig{Examples: len(batches) * len(batches[0].Targets), Folds: MaxFolds}

	params := make([]float32, c.Size())
	res, err := c.FitTo(params, func(size int, term func(FitBatch) []float32) ([]float64, error) {
		sums := make([]float64, size)
		for _, b := range batches {
			for i, v := range term(b) {
				sums[i] += float64(v)
			}
		}
		return sums, nil
	})

	head := c.View(params)
	require.NoError(t, err)
	require.Truef(t, res.Converged, "got %+v", res)
	require.NoError(t, head.Validate(c.Dim))
	return head, res
}

// With equal Gaussian noise in both classes, the true log-odds are 2·(x₁-x₀) plus the log of the
// weighted prior odds. The shared noise would defeat the nearest class mean. The third class has no
// examples, and the third feature is constant.
func TestFitRecoversTheLogOdds(t *testing.T) {
	batches := fitBatches(2000, func(r *rand.Rand) ([]float32, []int32) {
		class := int32(r.IntN(4) / 3)
		shared := 50 + 3*r.NormFloat64()
		return []float32{float32(shared), float32(shared + r.NormFloat64() + float64(2*class-1)), 7}, []int32{class}
	})
	for weight, weights := range map[float64][]float64{1: nil, 3: {1, 3, 1}} {
		head, res := fit(t, HeadConfig{Classes: 3, Dim: 3, ClassWeights: weights}, batches)
		for _, gap := range []float64{-1, 0, 1} {
			losses := head.Losses([]float64{50, 50 + gap, 7})
			got := losses[0] - losses[1]
			want := 2*gap + math.Log(weight/3)
			assert.InDeltaf(t, want, got, 0.1, "weight %v, gap %v", weight, gap)
			assert.GreaterOrEqualf(t, losses[2], 5.0, "weight %v, gap %v", weight, gap)
		}
		// The Bayes accuracy is 87.3 without weights, and 84.1 with them.
		assert.InDeltaf(t, map[float64]float64{1: 87.3, 3: 84.1}[weight], res.HeldOut.MicroF1, 1.5, "weight %v", weight)
	}
}

// Random labels can be memorized, so only an honest cross-validation scores them at chance.
func TestFitRegularizesNoise(t *testing.T) {
	_, res := fit(t, HeadConfig{Classes: 2, Dim: 200}, fitBatches(20, func(r *rand.Rand) (x []float32, _ []int32) {
		for range 200 {
			x = append(x, float32(r.NormFloat64()))
		}
		return x, []int32{int32(r.IntN(2))}
	}))
	s := res.HeldOut
	assert.LessOrEqual(t, res.C, 1.0)
	assert.Equal(t, 200, s.Examples)
	assert.LessOrEqual(t, s.MicroF1, 62.0)
	assert.InDelta(t, math.Ln2, s.Loss, 0.03, "want strong regularization and chance on 200 examples")
}

// Each of many features has a little independent signal, so the nearest class mean is the best
// classifier, and strong regularization approaches it. Its logits are then far too small.
func TestFitCalibratesAStronglyRegularizedHead(t *testing.T) {
	const dim, signal = 200, 0.12
	draw := func(r *rand.Rand) (x []float32, _ []int32) {
		class := r.IntN(2)
		for range dim {
			x = append(x, float32(signal*float64(2*class-1)+r.NormFloat64()))
		}
		return x, []int32{int32(class)}
	}

	head, res := fit(t, HeadConfig{Classes: 2, Dim: dim}, fitBatches(60, draw))
	assert.Less(t, res.Temperature, 0.6)

	// At the mean of class 1, the true log-odds are 2·dim·signal².
	losses := head.Losses(slices.Repeat([]float64{signal}, dim))
	assert.InEpsilon(t, 2*dim*signal*signal, losses[0]-losses[1], 0.25)
}

func TestFitKeepsTheTemperatureOfSeparableClasses(t *testing.T) {
	_, res := fit(t, HeadConfig{Classes: 2, Dim: 2}, fitBatches(10, func(r *rand.Rand) ([]float32, []int32) {
		class := r.IntN(2)
		return []float32{float32(class) + r.Float32()/10, r.Float32()}, []int32{int32(class)}
	}))
	assert.Equal(t, 1.0, res.Temperature)
}

// Class 0 is present in 30% of the examples with x₀ = 1 and never otherwise, so a threshold of one
// half would never predict it. Class 1 follows x₁ exactly.
func TestFitChoosesThresholds(t *testing.T) {
	batches := fitBatches(200, func(r *rand.Rand) (x []float32, target []int32) {
		x = []float32{float32(r.IntN(2)), float32(r.IntN(2))}
		if x[0] == 1 && r.Float64() < 0.3 {
			target = append(target, 0)
		}
		if x[1] == 1 {
			target = append(target, 1)
		}
		return x, target
	})

	head, res := fit(t, HeadConfig{Classes: 2, Dim: 2, MultiLabel: true}, batches)
	for x, want := range map[[2]float64][]int32{{0, 0}: nil, {1, 0}: {0}, {0, 1}: {1}, {1, 1}: {0, 1}} {
		got := head.Predict(head.Losses(x[:]))
		assert.Equalf(t, want, got, "features %v; the thresholds are %v", x, head.Thresholds)
	}
	assert.InDelta(t, (100+200*0.3/1.3)/2, res.HeldOut.MacroF1, 3)
}

// The classes outnumber the features, so the confusions take several sums.
func TestFitCountsItsConfusions(t *testing.T) {
	batches := fitBatches(40, func(r *rand.Rand) ([]float32, []int32) {
		class := r.IntN(5)
		return []float32{float32(class) + float32(r.NormFloat64()/2)}, []int32{int32(class)}
	})
	c := HeadConfig{Classes: 5, Dim: 1}
	_, res := fit(t, c, batches)

	var want, got [5]int
	for _, b := range batches {
		for _, target := range b.Targets {
			want[target[0]]++
		}
	}
	right := 0
	for _, one := range res.HeldOut.Confusions {
		got[one.Actual] += one.Count
		if one.Actual == one.Predicted {
			right += one.Count
		}
	}
	assert.Equal(t, want, got)
	assert.InDelta(t, res.HeldOut.MicroF1, float64(right)/4, 1e-9)

	c.Fit = &FitConfig{Examples: 400}
	assert.True(t, res.HeldOut.Fits(&c))
	res.HeldOut.Confusions[0].Predicted = 5
	assert.False(t, res.HeldOut.Fits(&c))
}
