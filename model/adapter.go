package model

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/adapter"
)

// CheckLoRA checks that a LoRA, which may be nil, fits the model. It is safe for concurrent use.
func (b *Backbone) CheckLoRA(l *adapter.LoRA) error { return b.t5.CheckLoRA(l) }

// WithLoRA applies a valid LoRA, which may be nil, to the calls that f makes, except for those that
// name their own.
func (b *Backbone) WithLoRA(l *adapter.LoRA, f func() error) (err error) {
	if err := b.t5.SetLoRA(l); err != nil {
		return err
	}
	return errors.Join(f(), b.t5.SetLoRA(nil))
}

// AdapterLossGrad returns the losses of pairs and appends the gradient of their sum to grad; see
// [t5.Model.AdapterLossGrad] for the layout. With a head, each pair counts as one token. It runs in
// a single pass and ignores Options.MaxMemory.
func (b *Backbone) AdapterLossGrad(w adapter.Weights, pairs []Pair, grad []float32) (Result, []float32, error) {
	res := newAdapterResult(w, pairs)
	err := b.WithLoRA(w.LoRA, func() (err error) {
		grad, err = b.t5.AdapterLossGrad(w, pairs, res.Losses, grad)
		return err
	})
	if err = cmp.Or(err, res.finish()); err != nil {
		return Result{}, nil, err
	}
	for i, g := range grad {
		if g-g != 0 {
			return Result{}, nil, fmt.Errorf("gradient of parameter %d is %v, want a finite number", i, g)
		}
	}
	return res, grad, nil
}

// Classify runs the encoder and w.Head on the pairs, whose targets are class indices. The result
// holds unweighted losses and counts each pair as one token.
func (b *Backbone) Classify(w adapter.Weights, pairs []Pair) ([]Reply, Result, error) {
	queries := make([]Query, len(pairs))
	for i, p := range pairs {
		if err := w.Head.CheckClasses(p.Target); err != nil {
			return nil, Result{}, fmt.Errorf("pair %d: %w", i, err)
		}
		queries[i] = Query{Source: p.Source, LoRA: w.LoRA, Head: w.Head}
	}
	replies, err := b.Infer([][]float32{w.Prompt}, queries)
	if err != nil {
		return nil, Result{}, err
	}
	res := newAdapterResult(w, pairs)
	for i, r := range replies {
		res.Losses[i] = w.Head.Loss(r.Features, pairs[i].Target)
	}
	err = res.finish()
	return replies, res, err
}

// AdapterEvaluate is like Evaluate for any adapter. With a head, targets and outputs are class
// indices.
func (b *Backbone) AdapterEvaluate(w adapter.Weights, pairs []Pair, maxNew int) (out [][]int32, res Result, err error) {
	if w.Head == nil {
		err = b.WithLoRA(w.LoRA, func() (err error) {
			out, res, err = b.Evaluate(w.Prompt, pairs, maxNew)
			return err
		})
		return out, res, err
	}
	replies, res, err := b.Classify(w, pairs)
	for _, r := range replies {
		out = append(out, w.Head.Predict(r.Losses))
	}
	return out, res, err
}

func newAdapterResult(w adapter.Weights, pairs []Pair) Result {
	res := newResult(pairs)
	if w.Head != nil {
		res.Counts = slices.Repeat([]int{1}, len(pairs))
	}
	return res
}
