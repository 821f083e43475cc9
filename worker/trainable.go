package worker

import (
	"errors"
	"fmt"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/strictjson"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/optim"
)

// Backbone is the frozen model that a worker trains against. See [model.Backbone] for the methods.
// Calls are never concurrent.
type Backbone interface {
	Base() adapter.Base
	Name() string
	EngineName() string
	Digest() [32]byte
	Numerics() string
	LossGrads(w adapter.Weights, microBatches [][]model.Pair) ([]model.Result, [][]float32, error)
	Evaluate(w adapter.Weights, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error)
	Classify(w adapter.Weights, pairs []model.Pair) ([]model.Reply, model.Result, error)
	Close() error
}

// trainableBackbone is a Backbone whose own weights can be trained; *model.Backbone documents the
// methods.
type trainableBackbone interface {
	WeightsLossGrad(weights []float32, pairs []model.Pair, into []float32) (model.Result, []float32, error)
	WeightsEvaluate(weights []float32, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error)
}

// trainable computes the loss and gradient of a flat parameter vector: an adapter's for a frozen
// backbone, or the backbone's own.
type trainable interface {
	// lossGrads returns one contribution per micro-batch, each bitwise independent of the others.
	// into is an optional buffer to reuse for a gradient.
	lossGrads(params []float32, microBatches [][]model.Pair, into []float32) ([]*contribution, error)
	// sharesPasses reports whether batching several micro-batches in one lossGrads call is faster.
	sharesPasses() bool
	// evaluate returns each pair's output, of up to maxNew tokens, and scores its target. If untuned
	// is set, params are those of step 0 and the original model is evaluated.
	evaluate(params []float32, untuned bool, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error)
}

// newTrainable returns the adapter that config describes, after checking that it fits the backbone
// and this machine.
func newTrainable(b Backbone, config []byte) (*adapter.Adapter, trainable, error) {
	var c adapter.Config
	if err := strictjson.Unmarshal(config, &c); err != nil {
		return nil, nil, fmt.Errorf("adapter config: %w; run the coordinator's version of dpt", err)
	}

	a, err := adapter.New(c, b.Base())
	if err != nil {
		return nil, nil, fmt.Errorf("model %s: %w", b.Name(), err)
	}

	if a.FineTunes() {
		f, ok := b.(trainableBackbone)
		if !ok {
			return nil, nil, errors.New("full fine-tuning of a backbone whose weights cannot be trained")
		}
		return a, fullFineTuning{f}, nil
	}

	promptElems := a.Prompts() * a.PromptLength * (a.Dim + a.Bottleneck)
	if n := optim.StateSize(promptElems, 0); n > coordpb.MaxMessage {
		return nil, nil, fmt.Errorf("a prompt of %d tokens needs %d bytes, want at most %d",
			a.PromptLength, n, coordpb.MaxMessage)
	}

	// The accumulator and the gradients take about twice as much memory as the state.
	if err := sysmem.Check(3 * int64(optim.StateSize(a.Size(), 0))); err != nil {
		return nil, nil, fmt.Errorf("an adapter of %d parameters: %w", a.Size(), err)
	}
	return a, frozen{b, a}, nil
}

// frozen trains an adapter for a frozen backbone.
type frozen struct {
	backbone Backbone
	adapter  *adapter.Adapter
}

// lossGrads computes the adapter's tensors once and runs the backbone on all micro-batches
// together.
func (f frozen) lossGrads(params []float32, microBatches [][]model.Pair, _ []float32) (list []*contribution, _ error) {
	w, err := f.adapter.Weights(params)
	if err != nil {
		return nil, err
	}

	results, grads, err := f.backbone.LossGrads(w, microBatches)
	if err != nil {
		return nil, nn.WithoutIndex(err) // The index is relative to this call.
	}

	grads, err = f.adapter.Backward(params, grads)
	if err != nil {
		return nil, err
	}

	for i, res := range results {
		list = append(list, &contribution{grad: grads[i], loss: res.Loss, tokens: res.Tokens})
	}
	return list, nil
}

func (f frozen) sharesPasses() bool { return true }

func (f frozen) evaluate(
	params []float32, untuned bool, pairs []model.Pair, maxNew int,
) (_ [][]int32, _ model.Result, err error) {
	var w adapter.Weights
	if !untuned {
		w, err = f.adapter.Weights(params)
		if err != nil {
			return nil, model.Result{}, err
		}
	}
	return f.backbone.Evaluate(w, pairs, maxNew)
}

// fullFineTuning trains the backbone's own weights, without a prompt.
type fullFineTuning struct{ backbone trainableBackbone }

func (w fullFineTuning) lossGrads(params []float32, microBatches [][]model.Pair, into []float32) (
	[]*contribution, error,
) {
	list := make([]*contribution, len(microBatches))
	for i, pairs := range microBatches {
		res, grad, err := w.backbone.WeightsLossGrad(params, pairs, into)
		if err != nil {
			return nil, err
		}
		list[i] = &contribution{grad: grad, loss: res.Loss, tokens: res.Tokens}
		into = nil
	}
	return list, nil
}

// sharesPasses reports false, as a gradient of all weights takes too much memory to have several.
func (w fullFineTuning) sharesPasses() bool { return false }

func (w fullFineTuning) evaluate(
	params []float32, _ bool, pairs []model.Pair, maxNew int,
) ([][]int32, model.Result, error) {
	return w.backbone.WeightsEvaluate(params, pairs, maxNew)
}
