package adapter

import (
	"errors"

	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/prompt"
)

// Gradients splits a gradient with respect to p.Weights into named tensors, and backpropagates it
// to the factors of the prompts with the same graph as training.
func (p File) Gradients(grad []float32) (tensors []checkpoint.Tensor, err error) {
	if p.Prefix != nil && p.Prefix.Layers == nil {
		return nil, errors.New("the keys and values of PEFT's prefix tuning have no gradient; compute only the losses")
	}

	rest := grad
	for _, t := range p.Tensors(tensorPrompt) {
		tensors = append(tensors, checkpoint.F32(t.Name, t.Shape, rest[:len(t.Data)]))
		rest = rest[len(t.Data):]
	}

	if p.Prefix == nil {
		return appendFactorGradients(tensors, "", p, grad[:len(p.Embeddings)])
	}

	for _, l := range p.Prefix.Layers {
		tensors, err = appendFactorGradients(tensors, l.Name+".", p.Layer(l.Name), grad[:len(l.Rows)])
		if err != nil {
			return nil, err
		}
		grad = grad[len(l.Rows):]
	}

	return tensors, nil
}

// appendFactorGradients appends the gradients of the factors of one prompt, if it has any.
func appendFactorGradients(
	tensors []checkpoint.Tensor, scope string, p File, grad []float32,
) ([]checkpoint.Tensor, error) {
	cfg, params, ok := p.Prompt()
	if !ok || len(p.Factors) == 0 {
		return tensors, nil
	}

	graph, err := prompt.NewGraph(cfg)
	if err != nil {
		return nil, err
	}

	factors, err := graph.Backward(params, grad)
	if err != nil {
		return nil, err
	}

	for _, t := range cfg.Tensors() {
		tensors = append(tensors, checkpoint.F32(scope+"d"+t.Name, t.Shape, factors[t.Offset:t.Offset+t.Size()]))
	}
	return tensors, nil
}
