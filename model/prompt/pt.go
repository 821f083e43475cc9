package prompt

import "gorgonia.org/gorgonia"

// PT is the name of prompt tuning.
const PT = "pt"

// promptTuning is prompt tuning (Lester et al. 2021), which trains "prompt" [c e] directly.
var promptTuning = Method{
	Name:        PT,
	Title:       "Prompt Tuning",
	Summary:     "prompt tuning: P itself",
	DefaultInit: InitVocabulary,
	Inits:       allInits,
	tensors: func(c Config) []Tensor {
		return []Tensor{{Name: "prompt", Shape: []int{c.Length, c.Dim}}}
	},
	build: func(_ Config, trained gorgonia.Nodes) (*gorgonia.Node, error) {
		return trained[0], nil
	},
	initialize: func(_ Config, s Initializer, params [][]float32) error {
		s.embeddings("prompt", params[0])
		return nil
	},
}
