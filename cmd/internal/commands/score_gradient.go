package commands

import (
	"errors"
	"fmt"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/pipeline"
)

// gradient accumulates the gradient of the mean token loss over any number of batches.
type gradient struct {
	lossGrad func([]model.Pair) (model.Result, []float32, error)
	split    func(mean []float32) ([]checkpoint.Tensor, error)
	sum      []float64
	tokens   int
}

// promptGradient returns an accumulator for the soft prompt. Its tensors are "prompt" [c, e] and,
// for each trained factor such as A, a tensor "dA" of the same shape. For per-layer prompts, these
// names follow the sublayer's. Gradients of LoRA factors and of a head have their tensors' names.
func promptGradient(p *pipeline.Pipeline) *gradient {
	file := p.Adapter()
	size := 0
	for _, t := range file.Tensors("prompt") {
		size += len(t.Data)
	}

	return &gradient{
		sum: make([]float64, size),
		lossGrad: func(pairs []model.Pair) (model.Result, []float32, error) {
			return p.Backbone().LossGrad(file.Weights(), pairs)
		},
		split: file.Gradients,
	}
}

// weightGradient returns an accumulator for all weights of ckpt, which must have the architecture
// of the pipeline's model. No adapter is used. Its tensors are named after the weights.
func weightGradient(p *pipeline.Pipeline, ckpt *checkpoint.Model) (*gradient, error) {
	cfg, err := model.FineTunable(p.Backbone().Architecture())
	if err != nil {
		return nil, err
	}

	weights, err := cfg.ReadAll(ckpt)
	if err != nil {
		return nil, fmt.Errorf("model %s: %w", ckpt.Name(), err)
	}

	p.Backbone().SetWeights(weights)
	params := cfg.Layout(ckpt)
	return &gradient{
		sum: make([]float64, len(weights)),
		lossGrad: func(pairs []model.Pair) (model.Result, []float32, error) {
			return p.Backbone().WeightsLossGrad(pairs, nil)
		},
		split: func(mean []float32) (tensors []checkpoint.Tensor, _ error) {
			for _, param := range params {
				tensors = append(tensors, checkpoint.F32(param.Name, param.Shape, mean[param.Offset:][:param.Size()]))
			}
			return tensors, nil
		},
	}, nil
}

// Add accumulates the gradient of a batch and returns its losses.
func (g *gradient) Add(pairs []model.Pair) (model.Result, error) {
	result, grad, err := g.lossGrad(pairs)
	for i, v := range grad {
		g.sum[i] += float64(v)
	}
	g.tokens += result.Tokens
	return result, err
}

// Tensors returns the gradient of the mean loss over all target tokens added so far.
func (g *gradient) Tensors() ([]checkpoint.Tensor, error) {
	if g.tokens == 0 {
		return nil, errors.New("no examples were added to the gradient")
	}
	mean := make([]float32, len(g.sum))
	for i, v := range g.sum {
		mean[i] = float32(v / float64(g.tokens))
	}
	return g.split(mean)
}
