package resolver_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
)

func TestOptimizerComesFromTheInitialAdapter(t *testing.T) {
	type optimizer struct {
		name string
		lr   float64
	}
	for name, c := range map[string]struct {
		request resolver.Request
		want    optimizer
	}{
		"the same method":    {resolver.Request{}, optimizer{"muon", 7}},
		"the same optimizer": {resolver.Request{Optimizer: "muon"}, optimizer{"muon", 7}},
		"a chosen rate":      {resolver.Request{LR: new(2.0)}, optimizer{"muon", 2}},
		"another optimizer":  {resolver.Request{Optimizer: "adamw"}, optimizer{"adamw", 0.3}},
		"another method":     {resolver.Request{Method: "pt"}, optimizer{"adamw", 30}},
	} {
		initial := &job.SavedAdapter{Path: "run", Optimizer: &job.SavedOptimizer{Name: "muon", LR: 7}}
		initial.Method = "dpt"
		initial.Bottleneck = 2
		c.request.Init = initial.Path
		c.request.Recipe = resolver.Standard

		s, err := resolver.Resolve(c.request, resolver.Inputs{Family: job.EncoderDecoder, Dim: 64, Initial: initial})
		require.NoError(t, err, name)
		assert.Equal(t, c.want, optimizer{s.Optimizer, s.LR}, name)
		assert.True(t, s.EvalFirst, name)
	}
}

func TestClippingNormComesFromTheInitialAdapter(t *testing.T) {
	for name, c := range map[string]struct {
		saved job.SavedOptimizer
		want  float64
	}{
		"a recorded norm":   {job.SavedOptimizer{Name: "adamw", LR: 1, MaxGradNorm: new(0.5)}, 0.5},
		"no clipping":       {job.SavedOptimizer{Name: "adamw", LR: 1, MaxGradNorm: new(0.0)}, 0},
		"no recorded norm":  {job.SavedOptimizer{Name: "adamw", LR: 1}, 1},
		"another optimizer": {job.SavedOptimizer{Name: "muon", LR: 1, MaxGradNorm: new(0.5)}, 0.01},
	} {
		initial := &job.SavedAdapter{Path: "run", Optimizer: &c.saved}
		initial.Method = "dpt"
		initial.Bottleneck = 2
		request := resolver.Request{
			Init: initial.Path, Method: "dpt", Optimizer: "adamw", Task: "pairs", Recipe: resolver.Standard,
		}

		s, err := resolver.Resolve(request, resolver.Inputs{Family: job.EncoderDecoder, Dim: 64, Initial: initial})
		require.NoError(t, err, name)
		assert.Equal(t, c.want, s.MaxGradNorm, name)
	}
}

func TestInitialAdapterDoesNotChangeANamedMethod(t *testing.T) {
	for _, c := range []struct{ method, savedLayers, want string }{
		{"", "decoder", "decoder"},
		{"per-layer-dpt", "decoder", "decoder"},
		{"per-layer-dpt", "", "all"},
		{"dpt", "all", "input"},
	} {
		initial := &job.SavedAdapter{Path: "run"}
		initial.Method = "dpt"
		initial.PromptLayers = c.savedLayers
		initial.Bottleneck = 2
		request := resolver.Request{Init: initial.Path, Method: c.method, Task: "pairs", Recipe: resolver.Standard}

		s, err := resolver.Resolve(request, resolver.Inputs{Family: job.EncoderDecoder, Dim: 64, Initial: initial})
		require.NoError(t, err, "%+v", c)
		assert.Equal(t, c.want, s.PromptLayers, "%+v", c)
	}
}
