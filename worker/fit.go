package worker

import (
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
)

// The step that fits a head treats the features of a micro-batch as its contribution, so they are
// assigned, cached and audited like gradients. The workers then solve the regression together, with
// one all-reduce per pass over the features. A retry encodes only the micro-batches that were lost,
// and repeats the much cheaper passes.

// fitting reports whether the next step fits the head.
func (t *trainer) fitting() bool { return t.state.Step == 0 && t.adapter.FitExamples() > 0 }

// checkFitMemory checks that the features which a plan adds to the cache fit in memory.
func (t *trainer) checkFitMemory(p *coordpb.Plan) error {
	if !t.fitting() {
		return nil
	}
	var examples int64
	for _, mb := range slices.Concat(p.Shard, p.Audit) {
		if t.contributions.get(t.key(p.Step, mb)) == nil {
			examples += int64(len(mb.Examples))
		}
	}
	if err := sysmem.Check(4 * examples * int64(t.adapter.Head.Dim)); err != nil {
		return fmt.Errorf("the features of %d examples: %w; add workers, or train on fewer examples", examples, err)
	}
	return nil
}

// collectEvery is the number of bytes of features after which the garbage collector runs. At its
// default pace, the heap would grow to twice the size of all features.
const collectEvery = 128 << 20

// features is like lossGrads, but contributes the row-major features of the examples.
func (t *trainer) features(microBatches [][]model.Pair) ([]*contribution, error) {
	w, err := t.adapter.Weights(t.state.Params)
	if err != nil {
		return nil, err
	}
	list := make([]*contribution, len(microBatches))
	for i, pairs := range microBatches {
		replies, _, err := t.backbone.Classify(w, pairs)
		if err != nil {
			return nil, err
		}
		x := make([]float32, 0, len(pairs)*t.adapter.Head.Dim)
		for _, r := range replies {
			for _, v := range r.Features {
				x = append(x, float32(v))
			}
		}
		list[i] = &contribution{grad: x, tokens: len(pairs), features: true}
		if t.uncollected += 4 * len(x); t.uncollected > collectEvery {
			t.uncollected = 0
			runtime.GC()
		}
	}
	return list, nil
}

// fitScale multiplies the terms of the fit, which are sums over many examples, to keep them within
// the accumulator's range. It is a power of two, so it does not round.
const fitScale = 0x1p-12

// fit completes the step whose features gradient has computed.
func (t *trainer) fit(ctx context.Context, io stepIO, ring *allreduce.Ring, p *coordpb.Plan, r *coordpb.Report) error {
	var batches []adapter.FitBatch
	for _, mb := range p.Shard {
		c := t.contributions.get(t.key(p.Step, mb))
		if c == nil {
			return fmt.Errorf("the features of micro-batch %d are not cached", mb.Index)
		}
		b := adapter.FitBatch{Index: int(mb.Index), Features: c.grad}
		for _, e := range mb.Examples {
			b.Targets = append(b.Targets, e.Target)
		}
		if b.Targets != nil {
			batches = append(batches, b)
		}
	}
	round, reported := 0, time.Time{}
	accumulators := map[int]*allreduce.Accumulator{}
	sum := func(size int, term func(adapter.FitBatch) []float32) ([]float64, error) {
		if round++; time.Since(reported) >= progressInterval {
			reported = time.Now()
			if err := io.fitProgress(p.Step, len(p.Shard)+len(p.Audit), round); err != nil {
				return nil, err
			}
		}
		if accumulators[size] == nil {
			accumulators[size] = allreduce.NewAccumulator(size)
		}
		acc := accumulators[size]
		acc.Reset()
		for _, b := range batches {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			values := term(b)
			for i := range values {
				values[i] *= fitScale
			}
			if err := acc.Add(0, values, allreduce.Limit(int(p.MicroBatches))); err != nil {
				return nil, &dataError{fmt.Errorf("fit the head: %w", err), int32(b.Index + 1)}
			}
		}
		if err := t.allReduce(ctx, ring, allreduce.Step(p.Step).Round(round), acc); err != nil {
			return nil, err
		}
		sums := make([]float64, size)
		for i := range sums {
			sums[i] = acc.Float64(i) / fitScale
		}
		return sums, nil
	}

	// FitTo changes the parameters only after its last sum, so a failure leaves the state valid.
	head := t.adapter.Head
	result, err := head.FitTo(t.state.Params[t.adapter.Size()-head.Size():], sum)
	if err != nil {
		return err
	}
	t.state.Step++
	r.Tokens = int64(head.Fit.Examples)
	r.LossSum = result.Loss * float64(r.Tokens)
	r.Fit, err = json.Marshal(result)
	return err
}
