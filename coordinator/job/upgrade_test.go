package job

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

func TestSettingsOfTheFirstRelease(t *testing.T) {
	var s Settings
	err := json.Unmarshal([]byte(`{"Method":"pt","LR":0.5,"WeightDecay":0.25,"MaxGradNorm":2}`), &s)
	want := optim.Config{LR: 0.5, WeightDecay: 0.25, Beta1: 0.9, Beta2: 0.999, Epsilon: 1e-8, MaxGradNorm: 2}
	require.NoError(t, err)
	assert.Equal(t, "pt", s.Method)
	assert.Equal(t, want, s.OptimizerConfig)
}

func TestLoRASpecOfTheFirstRelease(t *testing.T) {
	stored := []byte(`{"lora":{"r":8,"lora_alpha":8,"target_modules":["q"],"d_model":64,"inner_dim":64,"d_ff":128,
		"num_layers":2,"num_decoder_layers":2}}`)
	for rank, same := range map[int]bool{8: true, 4: false} {
		var want Spec
		want.LoRA = &adapter.LoRAConfig{Rank: rank, Alpha: 8, Targets: []string{"q"}}
		diff, err := DiffSpec(stored, want)
		require.NoErrorf(t, err, "rank %d", rank)
		assert.Equalf(t, same, diff == "", "rank %d: got the difference %q", rank, diff)
	}
}

func TestDiffSpecNamesTheMethodFirst(t *testing.T) {
	have := Spec{AdapterConfig: AdapterConfig{Method: "head"}}
	want := Spec{
		TrainExamples: 1, EvalExamples: 1, Parameters: 1, Epochs: 1, StepsPerEpoch: 1, Steps: 1, WarmupSteps: 1,
		AdapterConfig: AdapterConfig{Method: "lora"},
	}
	diff, err := DiffSpec(have.Canonical(), want)
	require.NoError(t, err)
	assert.Truef(t, strings.HasPrefix(diff, "method is head, want lora; "),
		"got %q, five other differences and a count of the rest", diff)
	assert.Truef(t, strings.HasSuffix(diff, "; and 2 more differences"),
		"got %q, five other differences and a count of the rest", diff)
}
