package prompt

import (
	"math"

	"gorgonia.org/gorgonia"

	"github.com/dptune/dpt/model/internal/linalg"
)

// DPT is the name of Decomposed Prompt Tuning.
const DPT = "dpt"

// decomposed is Decomposed Prompt Tuning (Xiao et al. 2023, section 3.1): P = A·B.
var decomposed = Method{
	Name:        DPT,
	Title:       "DPT",
	Summary:     "the paper's prompt at the input: P = A·B",
	DefaultInit: InitGaussian,
	Inits:       allInits,
	Bottleneck: &Bottleneck{
		Meaning:     "b of A·B",
		DefaultText: "10",
		Default:     fixed(10),
		tensor:      "A", axis: 1,
	},
	tensors: func(c Config) []Tensor {
		return []Tensor{
			{Name: "A", Shape: []int{c.Dim, c.Bottleneck}, Factor: true},
			// An error in B raises the loss more than one in A; see docs/results/defaults.
			{Name: "B", Shape: []int{c.Bottleneck, c.Length}, Factor: true, Precise: true},
		}
	},
	build: func(c Config, trained gorgonia.Nodes) (*gorgonia.Node, error) {
		// Computing Pᵀ as Bᵀ·Aᵀ transposes only the small factors.
		var g builder
		at := g.do(transpose(trained[0], c.Dim, c.Bottleneck))
		bt := g.do(transpose(trained[1], c.Bottleneck, c.Length))
		return g.mul(bt, at), g.err
	},
	initialize: func(c Config, s Initializer, params [][]float32) error {
		s.sample("A", params[0])
		s.sample("B", params[1])
		if s.Embeddings != nil {
			factor(s.Embeddings, c, params[0], params[1])
		}
		return nil
	},
}

// factor sets A (e×b) and B (b×c) to the truncated SVD of a prompt (c×e), splitting each singular
// value evenly between them. If the prompt's rank is below b, the remaining columns of A are zero
// and the remaining rows of B keep their random values, so A·B is exact and all of A receives a
// gradient.
func factor(embeddings []float32, c Config, a, b []float32) {
	left, values, right := linalg.SVD(embeddings, c.Length, c.Dim)
	full := linalg.Rank(values, c.Length, c.Dim)
	for k := range c.Bottleneck {
		if k >= full {
			for j := range c.Dim {
				a[j*c.Bottleneck+k] = 0
			}
			continue
		}

		share := math.Sqrt(values[k])
		for j := range c.Dim {
			a[j*c.Bottleneck+k] = float32(float64(right[k][j] * share))
		}

		for i := range c.Length {
			b[k*c.Length+i] = float32(float64(left[k][i] * share))
		}
	}
}
