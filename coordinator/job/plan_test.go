package job

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/sampler"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/objective"
)

func testPlanner(t *testing.T, n, batch, micro int, seed uint64) *planner {
	t.Helper()
	batches, err := sampler.New(n, batch, micro, seed)
	if err != nil {
		t.Fatal(err)
	}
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
	a, b := testPlanner(t, n, batch, micro, 7), testPlanner(t, n, batch, micro, 7)
	for epoch := range int64(3) {
		seen := map[string]int{}
		for i := range int64(3) {
			step := ids.Step(epoch*3 + i + 1)
			p := (&Job{planner: a}).Plan(step)
			if p.Epoch != epoch+1 {
				t.Errorf("step %d is in epoch %d, want %d", step, p.Epoch, epoch+1)
			}
			for m, mb := range p.Micro {
				cost := 0
				for _, e := range mb.Examples {
					seen[e.Id]++
					if last := e.Source[len(e.Source)-1]; len(e.Source) > 12 || last != 1 {
						t.Errorf("example %s has %d source ids ending in %d, want at most 12 ending in </s>",
							e.Id, len(e.Source), last)
					}
					cost += len(e.Source) + 5 + len(e.Target)
				}
				if len(mb.Examples) > micro || p.Costs[m] != cost {
					t.Errorf("micro-batch of %d examples, cost %d, want %d", len(mb.Examples), p.Costs[m], cost)
				}
			}
			// Plans do not depend on the planner instance or the order of requests.
			(&Job{planner: b}).Plan(1)
			if q := (&Job{planner: b}).Plan(step); q.Digest != p.Digest || !reflect.DeepEqual(q.IDs, p.IDs) {
				t.Errorf("step %d: two planners of one seed differ", step)
			}
		}
		for id, times := range seen {
			if times != 1 {
				t.Errorf("epoch %d: example %s occurs %d times", epoch, id, times)
			}
		}
		if len(seen) != n {
			t.Errorf("epoch %d: %d of %d examples", epoch, len(seen), n)
		}
	}
	if (&Job{planner: testPlanner(t, n, batch, micro, 8)}).Plan(1).Digest == (&Job{planner: a}).Plan(1).Digest {
		t.Error("another seed gives the same batch")
	}
}
