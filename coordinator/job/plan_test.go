package job

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/sampler"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/objective"
)

func testPlanner(t *testing.T, n, batch, micro int, seed uint64) *planner {
	t.Helper()
	batches, err := sampler.New(n, batch, micro, seed)
	require.NoError(t, err)
	enc := objective.Encoder{Tokenizer: tokenizer.NewByteLevel(125), MaxSource: 12, MaxTarget: 4}
	o := objective.New(objective.Generate, enc, dataset.Task{}, "")
	p := &planner{sampler: batches, promptLength: 5}
	p.example = func(i int) (dataset.Example, objective.Objective) {
		id := fmt.Sprint(i)
		return dataset.Example{ID: id, Location: id, Source: strings.Repeat("x", i), Target: "1"}, o
	}
	return p
}

func TestPlanIsPureAndCoversEachEpochOnce(t *testing.T) {
	const n, batch, micro = 11, 4, 3
	a := testPlanner(t, n, batch, micro, 7)
	b := testPlanner(t, n, batch, micro, 7)
	for epoch := range int64(3) {
		seen := map[string]int{}
		for i := range int64(3) {
			step := ids.Step(epoch*3 + i + 1)
			p := (&Job{planner: a}).Plan(step)
			assert.Equalf(t, epoch+1, p.Epoch, "step %d", step)

			for m, mb := range p.Micro {
				cost := 0
				for _, e := range mb.Examples {
					seen[e.Id]++
					last := e.Source[len(e.Source)-1]
					assert.LessOrEqual(t, len(e.Source), 12)
					assert.Equal(t, int32(1), last)

					cost += len(e.Source) + 5 + len(e.Target)
				}
				assert.LessOrEqual(t, len(mb.Examples), micro)
				assert.Equal(t, cost, p.Costs[m])
			}

			// Plans do not depend on the planner instance or the order of requests.
			(&Job{planner: b}).Plan(1)
			q := (&Job{planner: b}).Plan(step)
			assert.Equalf(t, p.Digest, q.Digest, "step %d: two planners of one seed differ", step)
			assert.Equalf(t, p.IDs, q.IDs, "step %d: two planners of one seed differ", step)
		}

		for id, times := range seen {
			assert.Equalf(t, 1, times, "epoch %d: example %s occurs %d times", epoch, id, times)
		}
		assert.Lenf(t, seen, n, "epoch %d", epoch)
	}

	assert.NotEqual(t, (&Job{planner: a}).Plan(1).Digest,
		(&Job{planner: testPlanner(t, n, batch, micro, 8)}).Plan(1).Digest, "another seed gives the same batch")
}
