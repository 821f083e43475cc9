package worker

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/gauss"
)

// roundingCost is what one step of per-layer DPT sends, and what it loses by rounding.
type roundingCost struct {
	parameters int
	bytes      int64 // What one of two workers sends.
	// The errors are the relative L2 distances of each factor's update from that of an exact step.
	errorOfA, errorOfB float64
}

// TestCostOfRounding sends real gradients of the embedded T5 through the all-reduce. A rule that
// depended on a size would show as a jump between neighbors in the grid.
func TestCostOfRounding(t *testing.T) {
	lengths := []int{10, 32, 100}
	ranks := []int{2, 4, 8, 16}

	backbones := [2]Backbone{openEmbeddedModel(t), openEmbeddedModel(t)}
	costs := map[promptShape]roundingCost{}
	for _, length := range lengths {
		for _, rank := range ranks {
			if shape := (promptShape{length, rank}); rank < length {
				costs[shape] = measureRounding(t, backbones, shape)
				t.Logf("%+v: %+v", shape, costs[shape])
			}
		}
	}

	standard := costs[promptShape{32, 16}]
	assert.Less(t, 8*float64(standard.bytes)/float64(standard.parameters), 5.0, "the default's bits per parameter")
	assert.Less(t, standard.errorOfA, 0.15, "the default's A")
	assert.Less(t, standard.errorOfB, 0.15, "the default's B, whose error is 0.6 without its extra bits")

	for shape, cost := range costs {
		assert.Less(t, cost.errorOfA, 2*standard.errorOfA, "A of %+v", shape)
		assert.Less(t, cost.errorOfB, 2*standard.errorOfB, "B of %+v", shape)

		for larger, other := range costs {
			if larger != shape && larger.length >= shape.length && larger.bottleneck >= shape.bottleneck {
				assert.Less(t, cost.bytes, other.bytes, "%+v against %+v", shape, larger)
			}
		}
	}
}

// measureRounding trains two workers until the rounding is coarsest, and measures their next step.
func measureRounding(t *testing.T, backbones [2]Backbone, shape promptShape) roundingCost {
	const step = 9
	rounded := []*trainer{
		newPerLayerTrainer(t, backbones[0], shape, true),
		newPerLayerTrainer(t, backbones[1], shape, true),
	}
	trainSteps(t, rounded, 1, step-1)

	before := slices.Clone(rounded[0].state.Params)
	state, err := rounded[0].state.MarshalBinary()
	require.NoError(t, err)
	exact := newPerLayerTrainer(t, backbones[0], shape, false)
	require.NoError(t, exact.restore(state, step-1))

	cost := roundingCost{parameters: len(before), bytes: trainSteps(t, rounded, step, step).ReduceBytes}
	trainSteps(t, []*trainer{exact}, step, step)

	// The groups alternate between A and B.
	var squaredErrors, squaredUpdates [2]float64
	offset := 0
	for i, group := range exact.groups {
		for j := offset; j < offset+group.Size; j++ {
			difference := float64(rounded[0].state.Params[j] - exact.state.Params[j])
			update := float64(exact.state.Params[j] - before[j])
			squaredErrors[i%2] += difference * difference
			squaredUpdates[i%2] += update * update
		}
		offset += group.Size
	}
	cost.errorOfA = math.Sqrt(squaredErrors[0] / squaredUpdates[0])
	cost.errorOfB = math.Sqrt(squaredErrors[1] / squaredUpdates[1])
	return cost
}

// newPerLayerTrainer returns a trainer of the embedded T5 that uses Muon.
func newPerLayerTrainer(t *testing.T, b Backbone, shape promptShape, rounds bool) *trainer {
	tr := newSeededTrainer(t, b, &coordpb.TrainSpec{
		Adapter: fmt.Appendf(nil, `{"method": "dpt", "d_model": 192, "prompt_length": %d, "bottleneck": %d,
			"prompt_layers": "all"}`, shape.length, shape.bottleneck),
		Optimizer:  []byte(`{"optimizer": "muon", "lr": 0.1, "adam_beta1": 0.9, "max_grad_norm": 1}`),
		TotalSteps: 100, RoundsGradients: rounds,
	})

	// As in a job, the rows of A·B start with an RMS of 0.1 at every rank. Much smaller rows would all
	// receive the same gradient, and B's update would be mostly noise.
	gauss.New(1, "p").Fill(tr.state.Params, math.Sqrt(0.1/math.Sqrt(float64(shape.bottleneck))))
	return tr
}

// trainSteps runs the steps from first through last in one group, and returns rank 0's last report.
func trainSteps(t *testing.T, trainers []*trainer, first, last int64) *coordpb.Report {
	reports := make([]*coordpb.Report, len(trainers))
	inGroup(t, newNodes(t, len(trainers)), func(rank int, io stepIO) {
		var err error
		for step := first; step <= last && err == nil; step++ {
			reports[rank], err = trainers[rank].step(t.Context(), io, pinnedPlan(step, rank, len(trainers)))
		}
		assert.NoError(t, err)
	})
	require.NotContains(t, reports, (*coordpb.Report)(nil))
	return reports[0]
}
