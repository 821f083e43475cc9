package worker

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
)

// tokenEncoder gives each example one feature, which is its first token.
type tokenEncoder struct{ Backbone }

func (tokenEncoder) Base() adapter.Base { return adapter.Base{Dim: 1, Features: 1} }

func (tokenEncoder) Classify(_ adapter.Weights, pairs []model.Pair) ([]model.Reply, model.Result, error) {
	replies := make([]model.Reply, len(pairs))
	for i, p := range pairs {
		replies[i].Features = []float64{float64(p.Source[0])}
	}
	return replies, model.Result{}, nil
}

// expiringContext is canceled once Err has been called a number of times.
type expiringContext struct {
	context.Context
	cancel context.CancelFunc
	left   atomic.Int64
}

func (c *expiringContext) Err() error {
	if c.left.Add(-1) < 0 {
		c.cancel()
	}
	return c.Context.Err()
}

// The next generation verifies the state from which kept features came. It cannot do that once the fit has changed
// that state, so a fit that reaches its result must discard them, even if its generation has just ended.
func TestFeaturesDoNotOutliveTheirState(t *testing.T) {
	spec := &coordpb.TrainSpec{
		Adapter: []byte(`{"method": "head", "d_model": 1, "head": {"classes": 2, "d_model": 1, "lr": 1, ` +
			`"feature_scale": 1, "fit": {"examples": 2, "folds": 1}}}`),
		Optimizer: []byte(`{}`),
	}
	examples := []*coordpb.Example{{Source: []int32{4}, Target: []int32{0}}, {Source: []int32{5}, Target: []int32{1}}}
	plan := &coordpb.Plan{Kind: coordpb.StepKind_STEP_KIND_FIT, MicroBatches: 1}
	plan.Shard = []*coordpb.MicroBatch{{Examples: examples}}

	inGroup(t, newNodes(t, 1), func(_ int, io stepIO) {
		io.pass = func(int64, int, int) error { return nil }
		interruptedFits := 0
		for checks := int64(1); ; checks++ {
			ctx := new(expiringContext)
			ctx.Context, ctx.cancel = context.WithCancel(t.Context())
			ctx.left.Store(checks)
			tr := newSeededTrainer(t, tokenEncoder{}, spec)
			tr.state.Step = checks - 1 // A group reduces each step only once.
			plan.Step = checks
			_, err := tr.step(ctx, io, plan)
			ctx.cancel()

			if err == nil {
				assert.Positive(t, interruptedFits)
				assert.Empty(t, tr.features, "after a fit with a result")
				return
			}
			if !assert.ErrorIs(t, err, context.Canceled) {
				return
			}
			assert.Len(t, tr.features, 1, "after an interrupted fit")
			interruptedFits++
		}
	})
}
