package adapter

import (
	"errors"

	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/prompt"
)

// Gradients splits a gradient with respect to file.Weights into named tensors, and backpropagates
// it to the factors of the prompts with the same graph as training.
func (file File) Gradients(grad []float32) (tensors []checkpoint.Tensor, err error) {
	if file.Prefix != nil && file.Prefix.Layers == nil {
		return nil, errors.New("the keys and values of PEFT's prefix tuning have no gradient; compute only the losses")
	}

	rest := grad
	for _, t := range file.Tensors(tensorPrompt) {
		tensors = append(tensors, checkpoint.F32(t.Name, t.Shape, rest[:len(t.Data)]))
		rest = rest[len(t.Data):]
	}

	if file.Prefix == nil {
		return appendFactorGradients(tensors, "", file, grad[:len(file.Embeddings)])
	}

	for _, l := range file.Prefix.Layers {
		tensors, err = appendFactorGradients(tensors, l.Name+".", file.Layer(l.Name), grad[:len(l.Embeddings)])
		if err != nil {
			return nil, err
		}
		grad = grad[len(l.Embeddings):]
	}

	return tensors, nil
}

// appendFactorGradients appends the gradients of the factors of one prompt, if it has any.
func appendFactorGradients(
	tensors []checkpoint.Tensor, scope string, file File, grad []float32,
) ([]checkpoint.Tensor, error) {
	cfg, params, ok := file.Prompt()
	if !ok || len(file.Factors) == 0 {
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
