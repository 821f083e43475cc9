package prompt

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

// definition computes element j of prompt vector i in float64, from a method's tensors by name.
type definition func(cfg Config, tensors map[string][]float64, i, j int) float64

// definitions states each method's formula without gorgonia. The tests compare the method's prompt
// with it, and the method's gradient with its finite differences. Add an entry for a new method.
var definitions = map[string]definition{
	"dpt":   defineDecomposed,
	"pt":    definePromptTuning,
	"respt": defineResidual,
	"svd":   defineRankProbe,
}

// definitionOf fails the test if a method has no definition, because its gradient would be unchecked.
func definitionOf(t *testing.T, method string) definition {
	t.Helper()
	define, ok := definitions[method]
	require.Truef(t, ok, "method %s has no reference; add its formula to definitions in definitions_test.go", method)
	return define
}

func defineDecomposed(cfg Config, tensors map[string][]float64, i, j int) float64 {
	var sum float64
	for k := range cfg.Bottleneck {
		sum += tensors["A"][j*cfg.Bottleneck+k] * tensors["B"][k*cfg.Length+i]
	}
	return sum
}

func definePromptTuning(cfg Config, tensors map[string][]float64, i, j int) float64 {
	return tensors["prompt"][i*cfg.Dim+j]
}

func defineRankProbe(cfg Config, tensors map[string][]float64, i, j int) float64 {
	var sum float64
	for k := range cfg.Bottleneck {
		sum += tensors["U"][j*cfg.Bottleneck+k] * max(0, tensors["Sigma"][k]) * tensors["V"][k*cfg.Length+i]
	}
	return sum
}

func defineResidual(cfg Config, tensors map[string][]float64, i, j int) float64 {
	e := cfg.Dim
	b := cfg.Bottleneck
	x := tensors["embeddings"][i*e : (i+1)*e]

	hidden := make([]float64, b)
	for k := range b {
		hidden[k] = tensors["mlp.down.bias"][k]
		for l := range e {
			hidden[k] += tensors["mlp.down.weight"][k*e+l] * x[l]
		}
		hidden[k] = max(0, hidden[k])
	}

	y := make([]float64, e)
	var mean, variance float64
	for l := range e {
		y[l] = tensors["mlp.up.bias"][l]
		for k := range b {
			y[l] += tensors["mlp.up.weight"][l*b+k] * hidden[k]
		}
		mean += y[l] / float64(e)
	}
	for l := range e {
		variance += (y[l] - mean) * (y[l] - mean) / float64(e)
	}

	normalized := (y[j] - mean) / math.Sqrt(variance+1e-5)
	return x[j] + normalized*tensors["mlp.norm.weight"][j] + tensors["mlp.norm.bias"][j]
}
