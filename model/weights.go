package model

import (
	"errors"
	"fmt"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// fullTraining holds a second, trainable copy of the model for full fine-tuning.
type fullTraining struct {
	eng     engine.Engine
	trainer nn.Trainer
	stale   bool // The trainer has older weights than those of SetWeights.
}

// FineTunable returns an error unless the architecture supports full fine-tuning.
func FineTunable(arch nn.Architecture) (nn.FineTunable, error) {
	f, ok := arch.(nn.FineTunable)
	if !ok {
		return nil, fmt.Errorf("full fine-tuning does not support this %s model; use LoRA", arch.Info().ModelType)
	}
	return f, nil
}

// Weights returns the model's parameter count. Full fine-tuning treats the parameters as one
// vector, ordered as in [nn.FineTunable]. It returns 0 if the architecture cannot be fine-tuned.
func (b *Backbone) Weights() int { return b.info.Parameters }

// SetWeights sets the weights of WeightsLossGrad and WeightsEvaluate. It keeps the slice, and must be called
// again whenever that has changed.
func (b *Backbone) SetWeights(weights []float32) {
	b.fullWeights = weights
	if b.full != nil {
		b.full.stale = true
	}
}

// WeightsLossGrad computes losses using the weights of SetWeights and no prompt, and returns the
// gradient with respect to the weights. It runs in a single pass and ignores Options.MaxMemory. It reuses
// into for the gradient if its length matches.
func (b *Backbone) WeightsLossGrad(pairs []Pair, into []float32) (Result, []float32, error) {
	f, err := b.train()
	if err != nil {
		return Result{}, nil, err
	}

	res := newResult(adapter.Weights{}, pairs)
	grad := into
	if len(grad) != b.Weights() {
		grad = make([]float32, b.Weights())
	}
	if err := f.trainer.LossGrad(pairs, res.Losses, grad); err != nil {
		return Result{}, nil, b.discardIfFailed(err)
	}
	if err := res.finish(); err != nil {
		return Result{}, nil, err
	}
	if i := firstNonFinite(grad); i >= 0 {
		return Result{}, nil, fault.Numericf("gradient of weight %d is %v, want a finite number", i, grad[i])
	}

	return res, grad, nil
}

// WeightsEvaluate is like Evaluate, but uses the weights of SetWeights and no prompt.
func (b *Backbone) WeightsEvaluate(pairs []Pair, maxNew int) ([][]int32, Result, error) {
	f, err := b.train()
	if err != nil {
		return nil, Result{}, err
	}

	res := newResult(adapter.Weights{}, pairs)
	out, err := f.trainer.Model().Evaluate(adapter.Weights{}, pairs, maxNew, res.Losses)
	if err == nil {
		err = res.finish()
	}
	if err != nil {
		return nil, Result{}, b.discardIfFailed(err)
	}

	return out, res, nil
}

// train returns the trainable model with the current weights. It creates the model on first use.
func (b *Backbone) train() (*fullTraining, error) {
	weights := b.fullWeights
	arch, err := FineTunable(b.arch)
	if err != nil {
		return nil, err
	}
	if n := b.Weights(); len(weights) != n {
		return nil, fmt.Errorf("%d weights, want the model's %d", len(weights), n)
	}

	if f := b.full; f != nil {
		if f.stale {
			err = f.trainer.Set(weights)
			f.stale = err != nil
		}
		return f, err
	}

	// A fallback to another engine would leave the numerics class.
	opt := b.opt
	opt.Engine, _ = splitNumerics(b.numerics)
	eng, _, err := newEngine(opt)
	if err != nil {
		return nil, err
	}

	trainer, err := arch.NewTrainer(eng, b.layout, weights)
	if err != nil {
		return nil, errors.Join(err, eng.Close())
	}

	trainer.Model().SetInterrupted(b.opt.Interrupted)
	b.full = &fullTraining{eng: eng, trainer: trainer}
	return b.full, nil
}

// discardIfFailed discards the trainable model after a device error, because its weights or
// accumulators may then never have reached the device. It returns err.
func (b *Backbone) discardIfFailed(err error) error {
	if IsDeviceError(err) {
		_ = b.full.close() // It can only repeat err.
		b.full = nil
	}
	return err
}

func (f *fullTraining) close() error {
	if f == nil {
		return nil
	}
	return f.eng.Close()
}
