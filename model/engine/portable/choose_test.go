package portable

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/engine"
)

func TestDrawsFollowTheSoftmax(t *testing.T) {
	const draws, vocabulary = 40000, 50
	r := rand.New(rand.NewPCG(1, 2))
	logits := make([]float64, vocabulary)
	total := 0.0
	for i := range logits {
		logits[i] = r.NormFloat64()
		total += math.Exp(logits[i] / 0.7)
	}

	var counts [vocabulary]float64
	for range draws {
		counts[draw(slices.Clone(logits), nil, &engine.Draw{Temperature: 0.7, TopP: 1, Seed: r.Uint64()})]++
	}

	chiSquared := 0.0
	for i, count := range counts {
		want := draws * math.Exp(logits[i]/0.7) / total
		chiSquared += (count - want) * (count - want) / want
	}
	assert.Less(t, chiSquared, 85.4, "the 99.9th percentile for 49 degrees of freedom")
}

func TestDrawAppliesThePenaltyBySign(t *testing.T) {
	greedy := &engine.Draw{Penalty: 2, Temperature: 1, TopK: 1, TopP: 1}
	assert.EqualValues(t, 1, draw([]float64{3, 2}, []int32{0}, greedy))
	assert.EqualValues(t, 1, draw([]float64{-2, -3}, []int32{0}, greedy))
}
