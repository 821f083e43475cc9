// Package adapter defines what can be trained on top of a frozen T5: a soft prompt, LoRA factors
// and a linear classification head. It holds their tensors and the head's arithmetic, which runs on
// the host and is bitwise reproducible. Package t5 applies them, and package checkpoint stores
// them.
package adapter

import "fmt"

// Weights holds the tensors that adapt a model. Every part is optional.
type Weights struct {
	Prompt []float32 // row-major [virtual tokens, d_model]
	LoRA   *LoRA
	Head   *Head // replaces the decoder
}

// checkTensor checks that a tensor has the given number of elements and that all are finite.
func checkTensor(name string, data []float32, size int) error {
	if size < 1 || len(data) != size {
		return fmt.Errorf("tensor %s: %d elements, want %d and at least 1", name, len(data), size)
	}
	for i, v := range data {
		if v-v != 0 {
			return fmt.Errorf("tensor %s: element %d is %v, want a finite value", name, i, v)
		}
	}
	return nil
}

// Config describes the parts of an adapter other than the prompt. Their parameters follow the
// prompt's in the flat vector: first the LoRA's, then the head's.
type Config struct {
	LoRA *LoRAConfig `json:"lora,omitempty"`
	Head *HeadConfig `json:"head,omitempty"`
}

// Validate checks that the sizes are in range for a model whose d_model is dim.
func (c Config) Validate(dim int) error {
	const maxWidth, maxLayers = 1 << 20, 1 << 10
	if l := c.LoRA; l != nil {
		if l.Dim != dim || min(l.Rank, l.Inner, l.FF, l.EncoderLayers, l.DecoderLayers+1) < 1 || l.Rank > MaxRank ||
			max(l.Inner, l.FF) > maxWidth || max(l.EncoderLayers, l.DecoderLayers) > maxLayers {
			return fmt.Errorf("invalid LoRA config for d_model %d: %+v", dim, *l)
		}
	}
	if h := c.Head; h != nil {
		if h.Dim != dim || h.Classes < 1 || h.Classes > maxWidth || !(h.FeatureScale > 0) ||
			h.ClassWeights != nil && len(h.ClassWeights) != h.Classes || h.MultiLabel && h.FitExamples > 0 {
			return fmt.Errorf("invalid head config for d_model %d: %+v", dim, *h)
		}
	}
	return nil
}

// Size returns the number of parameters.
func (c Config) Size() int { return c.LoRA.Size() + c.Head.Size() }

// Split divides a flat vector into the prompt's parameters and views of the other parts.
func (c Config) Split(params []float32) (prompt []float32, lora *LoRA, head *Head) {
	n := len(params) - c.Size()
	return params[:n], c.LoRA.View(params[n:]), c.Head.View(params[len(params)-c.Head.Size():])
}
