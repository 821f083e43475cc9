package job

import (
	"crypto/sha256"
	"encoding/binary"
	"log/slog"
	"slices"
	"sync"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/sampler"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/objective"
)

// planner builds global batches. The batch of a step is a pure function of the data, the settings
// and the step, independent of the number of workers. Only its method plan is safe for concurrent
// use.
type planner struct {
	mu           sync.Mutex
	example      func(i int) (dataset.Example, objective.Objective)
	sampler      sampler.Batches
	microBatch   int
	promptLength int
	cache        tokenCache // cache stays empty unless batches are grouped by length.

	fit   *StepPlan // fit replaces step 1 if that fits a head.
	folds int       // See adapter.FitConfig.
}

func newPlanner(s Settings, train *training, base adapter.Base) (*planner, error) {
	p, err := newGradientPlanner(s, train, train.microBatch(s, base))
	if err != nil {
		return nil, err
	}
	if s.FitHead && train.linearHead {
		var batches [][]encoded
		batches, p.folds = train.fitBatches(s.Seed)
		p.fit = p.assemble(1, 0, batches)
	}
	return p, nil
}

// newGradientPlanner returns a planner that does not fit a head in step 1.
func newGradientPlanner(s Settings, train *training, microBatch int) (*planner, error) {
	batches, err := train.randomSampler(s, microBatch)
	if err != nil {
		return nil, err
	}
	p := &planner{example: train.example, sampler: batches, microBatch: microBatch, promptLength: s.VirtualTokens()}
	if s.GroupByLength {
		p.groupByLength(s.Seed, maxCachedTokens)
	}
	return p, nil
}

// fork returns a planner of the same batches that has its own caches.
func (p *planner) fork(s Settings, train *training) (*planner, error) {
	other, err := newGradientPlanner(s, train, p.microBatch)
	if err != nil {
		return nil, err
	}
	other.fit = p.fit
	return other, nil
}

// encoded is an example as workers receive it. Errors name it by its Id, so that is its location
// in a file instead of id, which the data may lack or repeat.
type encoded struct {
	*coordpb.Example
	id string
}

func encode(e dataset.Example, o objective.Objective) encoded {
	source, target := o.Training(e)
	return encoded{&coordpb.Example{Id: e.Location, Source: source, Target: target}, e.ID}
}

// Plans returns a function that builds the plan of a step, counted from 1. Unlike Load, it does not
// read the model's weights.
func Plans(s Settings, logger *slog.Logger) (func(step ids.Step) *StepPlan, error) {
	l, err := prepare(s, logger)
	if err != nil {
		return nil, err
	}

	p, err := newPlanner(l.settings, l.train, l.Model.Base)
	if err != nil {
		return nil, err
	}
	return (&Job{planner: p}).Plan, nil
}

// StepPlan is one step's global batch.
type StepPlan struct {
	Epoch  int64 // Epoch counts from 1.
	Micro  []*coordpb.MicroBatch
	Costs  []int      // Costs holds the source, prompt and target tokens of each micro-batch.
	Tokens int        // Tokens counts source and target tokens, excluding the prompt.
	IDs    []string   // IDs holds the data's own ID of each example, in batch order.
	Digest ids.Digest // Digest covers the step and each example's ID and tokens.
}

// plan returns the batch of step t.
func (p *planner) plan(t ids.Step) *StepPlan {
	p.mu.Lock()
	defer p.mu.Unlock()

	if t == 1 && p.fit != nil {
		return p.fit
	}

	p.cache.seek(t)
	epoch, groups := p.sampler.Step(int64(t) - 1)
	batches := make([][]encoded, len(groups))
	examples := p.take(slices.Concat(groups...))
	for i, group := range groups {
		batches[i], examples = examples[:len(group)], examples[len(group):]
	}

	p.prefetch(t)
	return p.assemble(t, epoch, batches)
}

// assemble returns the plan with the given micro-batches. epoch counts from 0.
func (p *planner) assemble(t ids.Step, epoch int64, batches [][]encoded) *StepPlan {
	plan := &StepPlan{Epoch: epoch + 1}
	h := sha256.New()
	var digested []byte // This buffers the input of h.
	digestUint32 := func(v int) { digested = binary.LittleEndian.AppendUint32(digested, uint32(v)) }
	digestUint32(int(t))

	for i, group := range batches {
		mb := &coordpb.MicroBatch{Index: int32(i)}
		cost := 0
		digestUint32(len(group))

		for _, x := range group {
			mb.Examples = append(mb.Examples, x.Example)
			plan.IDs = append(plan.IDs, x.id)
			length := len(x.Source) + len(x.Target)
			plan.Tokens += length
			cost += length + p.promptLength

			// Length prefixes make the encoding unambiguous.
			digestUint32(len(x.id))
			digested = append(digested, x.id...)
			for _, tokens := range [][]int32{x.Source, x.Target} {
				digestUint32(len(tokens))
				for _, id := range tokens {
					digestUint32(int(id))
				}
			}
		}

		h.Write(digested)
		digested = digested[:0]
		plan.Micro = append(plan.Micro, mb)
		plan.Costs = append(plan.Costs, cost)
	}

	h.Write(digested)
	plan.Digest = ids.Digest(h.Sum(nil))
	return plan
}
