package job

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/objective"
)

// groupedJob has epochs of 75 batches of 4 examples, in windows of 16 batches.
func groupedJob(t *testing.T, cacheTokens int) *Job {
	p := testPlanner(t, 299, 4, 2, 7)
	p.microBatch = 2
	p.groupByLength(7, cacheTokens)
	return &Job{planner: p}
}

func TestEveryStepTokenizesOneBatch(t *testing.T) {
	j := groupedJob(t, maxCachedTokens)
	j.Plan(1)

	reads := 0
	read := j.planner.example
	j.planner.example = func(i int) (dataset.Example, objective.Objective) {
		reads++
		return read(i)
	}
	for step := ids.Step(2); step <= 50; step++ {
		reads = 0
		j.Plan(step)
		assert.Equal(t, 4, reads, "step %d", step)
	}
}

func TestTokenCacheIsBoundedAndKeepsTheBatches(t *testing.T) {
	const largestExample = 400
	uncached := groupedJob(t, 0)
	for _, limit := range []int{1000, maxCachedTokens} {
		j := groupedJob(t, limit)
		for _, first := range []ids.Step{1, 70, 9} {
			for step := first; step < first+100; step++ {
				require.Equal(t, uncached.Plan(step).Digest, j.Plan(step).Digest, "step %d", step)
				require.Less(t, j.planner.cache.tokens, limit+largestExample)
				require.LessOrEqual(t, len(j.planner.cache.examples), 2*16*4)
			}
		}
	}
}

func TestPastPlansDoNotDisturbTheTraining(t *testing.T) {
	j := groupedJob(t, maxCachedTokens)
	j.pastPlanner = groupedJob(t, maxCachedTokens).planner
	j.Plan(32)

	reads := 0
	read := j.planner.example
	j.planner.example = func(i int) (dataset.Example, objective.Objective) {
		reads++
		return read(i)
	}
	for step := ids.Step(33); step <= 50; step++ {
		j.Plan(step)
		past := j.PastPlan(step - 32)
		assert.Equal(t, groupedJob(t, 0).Plan(step-32).Digest, past.Digest, "step %d", step-32)
	}
	assert.LessOrEqual(t, reads, (18+16)*4, "want 18 batches, and the rest of the first window")
}
