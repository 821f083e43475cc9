package sampler_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/sampler"
)

// grouped returns a sampler with batches of 16 in which an example's length is its index.
func grouped(t *testing.T, examples int, seed uint64) *sampler.LengthGrouped {
	random, err := sampler.New(examples, 16, 1, seed)
	require.NoError(t, err)
	return sampler.GroupByLength(random, func(example int) int { return example }, 1, seed)
}

func batchOf(s sampler.Batches, step int64) []int {
	_, micro := s.Step(step)
	return slices.Concat(micro...)
}

func TestGroupingVisitsEveryExampleOncePerEpoch(t *testing.T) {
	for _, examples := range []int{1, 15, 16, 250, 1025, 2490} {
		s := grouped(t, examples, 1)
		want := make([]int, examples)
		for i := range want {
			want[i] = i
		}

		for epoch := range int64(2) {
			var visited []int
			for i := range s.StepsPerEpoch() {
				got, micro := s.Step(epoch*s.StepsPerEpoch() + i)
				require.Equal(t, epoch, got)
				visited = append(visited, slices.Concat(micro...)...)
			}
			slices.Sort(visited)
			assert.Equal(t, want, visited, "%d examples, epoch %d", examples, epoch)
		}
	}
}

func TestGroupedBatchesHaveDisjointLengthsInRandomOrder(t *testing.T) {
	s := grouped(t, 2490, 1)
	var window [][]int
	for step := range int64(16) {
		window = append(window, batchOf(s, step))
	}
	byShortest := func(a, b []int) int { return slices.Min(a) - slices.Min(b) }
	assert.False(t, slices.IsSortedFunc(window, byShortest), "the steps run from short to long")

	slices.SortFunc(window, byShortest)
	for i := 1; i < len(window); i++ {
		assert.Less(t, slices.Max(window[i-1]), slices.Min(window[i]))
	}
}

func TestGroupedBatchDependsOnlyOnTheStep(t *testing.T) {
	inOrder := grouped(t, 1025, 7)
	for step := range 2 * inOrder.StepsPerEpoch() {
		require.Equal(t, batchOf(inOrder, step), batchOf(grouped(t, 1025, 7), step), "step %d", step)
	}
}

func TestGroupedBatchesOfASmallDataSetVaryByEpoch(t *testing.T) {
	s := grouped(t, 256, 1)
	first := batchOf(s, 0)
	for i := range s.StepsPerEpoch() {
		assert.NotEqual(t, first, batchOf(s, s.StepsPerEpoch()+i))
	}
}
