package outputs

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestThinKeepsSpikesAndTheMean(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var steps, spikes []*coordpb.JobStep
	for step := range int64(14_500) {
		steps = append(steps, &coordpb.JobStep{Step: step + 1, Loss: random.ExpFloat64(), GradNorm: random.Float64()})
	}
	for i := 100; i < len(steps); i += 1409 {
		steps[i].Loss = 50
		steps[i+2].GradNorm = 50
		spikes = append(spikes, steps[i], steps[i+2])
	}

	thinned := Thin(steps, 4000)
	assert.LessOrEqual(t, len(thinned), 4000)
	assert.Subset(t, thinned, append(spikes, steps[0], steps[len(steps)-1]))

	var sum float64 // The dashboard weighs a point by the steps since the previous one.
	for i, s := range thinned[1:] {
		sum += s.Loss * float64(s.Step-thinned[i].Step)
	}
	assert.InDelta(t, 1.04, sum/14_500, 0.1)

	assert.Len(t, Thin(steps, 1), 2)
	assert.Equal(t, steps[:9], Thin(steps[:9], 9))
}
