package model

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/t5"
)

// fullTraining holds a second, trainable copy of the model for full fine-tuning.
type fullTraining struct {
	eng     engine.Engine
	trainer *t5.Trainer
	weights []float32
}

// Weights returns the model's parameter count. Full fine-tuning treats the parameters as one
// vector, ordered as in [t5.Config.Parameters].
func (b *Backbone) Weights() int {
	params := b.t5.Config().Parameters(b.tied)
	last := params[len(params)-1]
	return last.Offset + last.Size()
}

// WeightsLossGrad computes losses using the given weights and no prompt, and returns the gradient
// with respect to the weights. It runs in a single pass and ignores Options.MaxMemory. It reuses
// into for the gradient if its length matches.
func (b *Backbone) WeightsLossGrad(weights []float32, pairs []Pair, into []float32) (Result, []float32, error) {
	f, err := b.train(weights)
	if err != nil {
		return Result{}, nil, err
	}
	res, grad := newResult(adapter.Weights{}, pairs), into
	if len(grad) != len(weights) {
		grad = make([]float32, len(weights))
	}
	if err := f.trainer.LossGrad(pairs, res.Losses, grad); err != nil {
		return Result{}, nil, err
	}
	if err := res.finish(); err != nil {
		return Result{}, nil, err
	}
	for i, g := range grad {
		if !isFinite(float64(g)) {
			return Result{}, nil, fmt.Errorf("gradient of weight %d is %v, want a finite number", i, g)
		}
	}
	return res, grad, nil
}

// WeightsEvaluate is like Evaluate, but uses the given weights and no prompt.
func (b *Backbone) WeightsEvaluate(weights []float32, pairs []Pair, maxNew int) ([][]int32, Result, error) {
	f, err := b.train(weights)
	if err != nil {
		return nil, Result{}, err
	}
	res := newResult(adapter.Weights{}, pairs)
	out, err := f.trainer.Model().Evaluate(nil, pairs, maxNew, res.Losses)
	if err == nil {
		err = res.finish()
	}
	if err != nil {
		return nil, Result{}, err
	}
	return out, res, nil
}

// train loads weights into the trainable model, creating it on first use.
func (b *Backbone) train(weights []float32) (*fullTraining, error) {
	if n := b.Weights(); len(weights) != n {
		return nil, fmt.Errorf("%d weights, want the model's %d", len(weights), n)
	}
	same := func(x, y float32) bool { return math.Float32bits(x) == math.Float32bits(y) }
	if f := b.full; f != nil {
		if slices.EqualFunc(f.weights, weights, same) {
			return f, nil
		}
		f.weights = append(f.weights[:0], weights...)
		return f, f.trainer.Set(weights)
	}
	eng, _, err := newEngine(b.opt)
	if err != nil {
		return nil, err
	}
	trainer, err := t5.NewTrainer(eng, b.t5.Config(), b.tied, weights)
	if err != nil {
		return nil, errors.Join(err, eng.Close())
	}
	b.full = &fullTraining{eng: eng, trainer: trainer, weights: slices.Clone(weights)}
	return b.full, nil
}

func (f *fullTraining) close() error {
	if f == nil {
		return nil
	}
	return f.eng.Close()
}
