package worker

import (
	"context"
	"time"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

// The gradients of a decoder's per-layer prompts, two thirds of T5's, are complete before the
// encoder's backward pass begins. A step with rounded gradients therefore has two all-reduces: one
// for the decoder's part, the loss and the token count, and then one for the encoder's part. A
// worker that computes its shard in one call runs the first during the encoder's backward pass.
// Neither changes the sums.

// stagedBackbone is a Backbone that returns the decoder's gradients early; *model.Backbone
// documents the method.
type stagedBackbone interface {
	StagedLossGrads(w adapter.Weights, microBatches [][]model.Pair, afterDecoder model.StageFunc) (
		[]model.Result, [][]float32, error)
}

// splitOf returns the index at which the decoder's part of a plan's gradient begins, or 0 if the
// step has a single all-reduce. It is the same for all workers.
func (t *trainer) splitOf(p *coordpb.Plan) int {
	if !t.roundsGradients || t.adapter.EncoderPrompts() == 0 {
		return 0
	}
	split := t.adapter.EncoderPrompts() * t.adapter.Prompt().Size()
	if split%allreduce.RoundingBlock != 0 {
		return 0
	}
	return split
}

// computeOverlapped is compute for the whole shard. It starts the decoder's all-reduce if it can.
func (s *gradientStep) computeOverlapped(b stagedBackbone, microBatches [][]model.Pair) ([]*contribution, error) {
	t := s.trainer
	w, err := t.adapter.Weights(t.state.Params)
	if err != nil {
		return nil, err
	}

	list := make([]*contribution, len(microBatches))
	grads := make([][]float32, len(microBatches))
	for i := range list {
		grads[i] = make([]float32, len(t.grad))
		list[i] = &contribution{grad: grads[i]}
	}

	// finish completes the elements in [lo, hi) of the contributions.
	finish := func(results []model.Result, upstream [][]float32, lo, hi int) error {
		for i, result := range results {
			list[i].loss = result.Loss
			list[i].tokens = result.Tokens
		}
		if err := t.adapter.BackwardPrompts(grads, t.state.Params, upstream, lo, hi); err != nil {
			return err
		}
		s.round(list, lo, hi)
		return nil
	}

	pending := len(t.grad) // The elements before this index are incomplete.
	var staged time.Time
	results, upstream, err := b.StagedLossGrads(w, microBatches, func(results []model.Result, upstream [][]float32) {
		staged = time.Now()
		if finish(results, upstream, s.split, pending) == nil {
			pending = s.split
			s.startDecoderReduce(list)
		}
	})
	if err != nil {
		return nil, nn.WithoutIndex(err)
	}
	if !staged.IsZero() {
		t.work.overlapped = time.Since(staged)
	}
	return list, finish(results, upstream, 0, pending)
}

// startDecoderReduce sums the decoder's part of the shard's contributions, and starts its
// all-reduce in the background. If a value is out of range, it leaves the error to add, which can
// name the cause.
func (s *gradientStep) startDecoderReduce(list []*contribution) {
	acc := s.trainer.acc
	for _, c := range list {
		if err := s.addFrom(acc, c, s.split); err != nil {
			acc.Reset()
			return
		}
	}

	reduced := make(chan struct{})
	s.decoderReduced = reduced
	go func() {
		defer close(reduced)
		var group *allreduce.Group
		group, s.decoderErr = s.awaitGroup(s.ctx)
		if s.decoderErr == nil {
			s.decoderErr = s.reducePart(s.ctx, group, 0, s.decoderPart())
		}
	}()
}

func (s *gradientStep) decoderPart() *allreduce.Accumulator {
	return s.trainer.acc.Slice(s.split, len(s.trainer.grad)+2)
}

// reduceInParts is reduce for a step that has two all-reduces.
func (s *gradientStep) reduceInParts(ctx context.Context, group *allreduce.Group) error {
	if s.decoderReduced == nil {
		s.decoderErr = s.reducePart(ctx, group, 0, s.decoderPart())
	}
	s.wait()
	if s.decoderErr != nil {
		return s.decoderErr
	}
	return s.reducePart(ctx, group, 1, s.trainer.acc.Slice(0, s.split))
}

// wait lets the decoder's all-reduce finish, even after a failure. To abort it would make the peers
// report this worker before it can report the cause.
func (s *gradientStep) wait() {
	if s.decoderReduced != nil {
		<-s.decoderReduced
	}
}
