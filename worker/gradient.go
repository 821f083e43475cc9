package worker

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model"
)

// maxCallRows limits the tokens in one model call, to bound memory. Below the limit, a call covers
// the whole shard, because batching is faster. A generation change does not waste the call: it runs
// to completion, and the coordinator assigns the same micro-batches again.
const maxCallRows = 1 << 15

// gradientWork measures the computation in one step, excluding cache hits.
type gradientWork struct {
	cost int64 // Source, prompt and target tokens.
	took time.Duration
}

// progressInterval rate-limits Progress messages. It does not apply to the last one or before long
// calls.
const progressInterval = 100 * time.Millisecond

// gradient adds the shard's gradient, loss and token count to the accumulator, and then computes
// the audited micro-batches. The sums are exact, so the result does not depend on the assignment.
func (t *trainer) gradient(ctx context.Context, io stepIO, p *coordpb.Plan, r *coordpb.Report) error {
	t.acc.Reset()
	t.work = gradientWork{}
	limit := allreduce.Limit(int(p.MicroBatches))
	reported := time.Now()
	work := slices.Concat(p.Shard, p.Audit)
	single := !t.trainable.sharesPasses() || t.fitting()
	for done := 0; done < len(work); {
		if err := ctx.Err(); err != nil {
			return err
		}
		next, rows := t.nextCall(p.Step, work[done:], single)
		long := float64(rows) > t.speed*progressInterval.Seconds()
		if long || done > 0 && time.Since(reported) >= progressInterval {
			reported = time.Now()
			if err := io.progress(p.Step, done, len(next)); err != nil {
				return err
			}
		}

		// If a batched call fails, retry one micro-batch at a time to identify the culprit.
		list, err := t.compute(p.Step, next)
		if err != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil && len(next) > 1 {
			single = true
			continue
		}
		if err != nil {
			return t.blameExample(next[0], limit, err)
		}
		for i, c := range list {
			if err := t.add(c, next[i], done+i < len(p.Shard), limit, p, r); err != nil {
				return err
			}
		}
		done += len(next)
	}
	r.GradientNs, r.GradientCost = t.work.took.Nanoseconds(), t.work.cost
	return io.progress(p.Step, len(work), 0)
}

// add adds a micro-batch's contribution to the sums if it is summed, and to the report if another
// worker computes it too.
func (t *trainer) add(
	c *contribution, mb *coordpb.MicroBatch, summed bool, limit float64, p *coordpb.Plan, r *coordpb.Report,
) error {
	if summed && !c.features {
		n := len(t.grad)
		err := t.acc.Add(0, c.grad, limit)
		if err == nil {
			err = t.acc.AddFloat64(n, c.loss, limit)
		}
		if err != nil {
			return t.blameExample(mb, limit, err)
		}
		if err := t.acc.AddInt(n+1, int64(c.tokens)); err != nil {
			return err
		}
	}
	if !summed || slices.Contains(p.Compare, mb.Index) {
		d := c.digest(mb.Index)
		r.Contributions = append(r.Contributions, &coordpb.Contribution{MicroBatch: mb.Index, Digest: d[:]})
	}
	if !c.cached {
		t.spareGrad = c.grad // A full-model gradient is too large to cache or reallocate.
	}
	return nil
}

// nextCall returns the prefix of microBatches for the next model call, and its uncached token
// count. The prefix has at least one element, and exactly one if single is set.
func (t *trainer) nextCall(step int64, microBatches []*coordpb.MicroBatch, single bool) (
	call []*coordpb.MicroBatch, rows int64,
) {
	for i, mb := range microBatches {
		var more int64
		if t.contributions.get(t.key(step, mb)) == nil {
			more = t.cost(mb.Examples)
		}
		if i > 0 && (single || rows+more > maxCallRows) {
			return microBatches[:i], rows
		}
		rows += more
	}
	return microBatches, rows
}

// compute returns the contributions of microBatches, computing the uncached ones in a single call.
func (t *trainer) compute(step int64, microBatches []*coordpb.MicroBatch) ([]*contribution, error) {
	list := make([]*contribution, len(microBatches))
	var missing []int
	var pairs [][]model.Pair
	var rows int64
	for i, mb := range microBatches {
		if list[i] = t.contributions.get(t.key(step, mb)); list[i] == nil {
			missing, pairs = append(missing, i), append(pairs, pairsOf(mb.Examples))
			rows += t.cost(mb.Examples)
		}
	}
	if len(missing) == 0 {
		return list, nil
	}
	began := time.Now()
	inProgress := make([]contributionKey, len(missing))
	for k, i := range missing {
		inProgress[k] = t.key(step, microBatches[i])
	}
	t.contributions.begin(inProgress)
	computed, err := t.lossGrads(pairs...)
	t.contributions.begin(nil)
	if err != nil {
		return nil, err
	}
	took := time.Since(began)
	t.work.took += took
	t.work.cost += rows
	t.speed = float64(rows) / max(took.Seconds(), 1e-9)
	for k, i := range missing {
		list[i] = computed[k]
		t.contributions.put(t.key(step, microBatches[i]), list[i])
	}
	return list, nil
}

// key returns a micro-batch's cache key for the current state.
func (t *trainer) key(step int64, mb *coordpb.MicroBatch) contributionKey {
	return contributionKey{step, mb.Index, t.digest}
}

// cost returns the number of source, prompt and target tokens in examples.
func (t *trainer) cost(examples []*coordpb.Example) (rows int64) {
	for _, e := range examples {
		rows += int64(len(e.Source) + t.adapter.VirtualTokens() + len(e.Target))
	}
	return rows
}

// lossGrads computes contributions, one of which may use spareGrad's memory.
func (t *trainer) lossGrads(microBatches ...[]model.Pair) (_ []*contribution, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("the loss function panicked: %v\n%s", r, debug.Stack())
		}
	}()
	if t.fitting() {
		return t.features(microBatches)
	}
	into := t.spareGrad
	t.spareGrad = nil
	return t.trainable.lossGrads(t.state.Params, microBatches, into)
}

// blameExample identifies the example that makes a micro-batch fail. Computation is deterministic,
// so it would fail on every worker. A GPU failure is returned as it is, so that it does not fail
// the job.
func (t *trainer) blameExample(mb *coordpb.MicroBatch, limit float64, cause error) error {
	if model.IsDeviceError(cause) {
		return cause
	}
	for _, e := range mb.Examples {
		list, err := t.lossGrads(pairsOf([]*coordpb.Example{e}))
		if model.IsDeviceError(err) {
			return err
		}
		if err == nil && !t.fitting() {
			c := list[0]
			probe := allreduce.NewAccumulator(len(c.grad) + 1)
			if err = probe.Add(0, c.grad, limit); err == nil {
				err = probe.AddFloat64(len(c.grad), c.loss, limit)
			}
		}
		if err != nil {
			return &dataError{fmt.Errorf("example %s: %w", e.Id, err), mb.Index + 1}
		}
	}
	ids := make([]string, len(mb.Examples))
	for i, e := range mb.Examples {
		ids[i] = e.Id
	}
	return &dataError{fmt.Errorf("examples %v together: %w", ids, cause), mb.Index + 1}
}
