package pipeline

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/objective"
)

// Pair encodes raw texts for scoring, and reports whether either was truncated. If the adapter has
// a head, the target must be a label. A maximum length of 0 disables truncation.
func (p *Pipeline) Pair(source, target string, maxSource, maxTarget int) (_ model.Pair, truncated bool, _ error) {
	enc := p.pre.Encoder
	enc.MaxSource = maxSource
	enc.MaxTarget = maxTarget
	o := objective.New(p.schema.kind.Text(), enc, p.schema.Task, p.schema.Template)
	in := o.Source(dataset.Example{Source: source})
	out, err := o.ParseTarget(target)
	err = cmp.Or(in.Err, err)
	return model.Pair{Source: in.IDs, Target: out.IDs}, in.Truncated() || out.Truncated(), err
}

// Logits returns the vocabulary logits of each pair; see [model.Backbone.Logits].
func (p *Pipeline) Logits(pairs []model.Pair) ([][]float32, error) {
	return p.backbone.Logits(p.adapter.Weights(), pairs)
}

// Gradient accumulates the gradient of the mean token loss over any number of batches.
type Gradient struct {
	lossGrad func([]model.Pair) (model.Result, []float32, error)
	split    func(mean []float32) ([]checkpoint.Tensor, error)
	sum      []float64
	tokens   int
}

// PromptGradient returns an accumulator for the soft prompt. Its tensors are "prompt" [c, e] and,
// for each trained factor such as A, a tensor "dA" of the same shape. For per-layer prompts, these
// names follow the sublayer's. Gradients of LoRA factors and of a head have their tensors' names.
func (p *Pipeline) PromptGradient() *Gradient {
	file := p.adapter
	size := 0
	for _, t := range file.Tensors("prompt") {
		size += len(t.Data)
	}

	return &Gradient{
		sum: make([]float64, size),
		lossGrad: func(pairs []model.Pair) (model.Result, []float32, error) {
			return p.backbone.LossGrad(file.Weights(), pairs)
		},
		split: file.Gradients,
	}
}

// WeightGradient returns an accumulator for all weights of ckpt, which must have the architecture
// of the pipeline's model. No adapter is used. Its tensors are named after the weights.
func (p *Pipeline) WeightGradient(ckpt *checkpoint.Model) (*Gradient, error) {
	cfg, err := model.FineTunable(p.backbone.Architecture())
	if err != nil {
		return nil, err
	}

	weights, err := cfg.ReadAll(ckpt)
	if err != nil {
		return nil, fmt.Errorf("model %s: %w", ckpt.Name(), err)
	}

	params := cfg.Layout(ckpt)
	return &Gradient{
		sum: make([]float64, len(weights)),
		lossGrad: func(pairs []model.Pair) (model.Result, []float32, error) {
			return p.backbone.WeightsLossGrad(weights, pairs, nil)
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
func (g *Gradient) Add(pairs []model.Pair) (model.Result, error) {
	result, grad, err := g.lossGrad(pairs)
	for i, v := range grad {
		g.sum[i] += float64(v)
	}
	g.tokens += result.Tokens
	return result, err
}

// Tensors returns the gradient of the mean loss over all target tokens added so far.
func (g *Gradient) Tensors() ([]checkpoint.Tensor, error) {
	if g.tokens == 0 {
		return nil, errors.New("no examples were added to the gradient")
	}
	mean := make([]float32, len(g.sum))
	for i, v := range g.sum {
		mean[i] = float32(v / float64(g.tokens))
	}
	return g.split(mean)
}
