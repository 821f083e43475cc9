package job

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

func TestSettingsOfTheFirstRelease(t *testing.T) {
	var s Settings
	err := json.Unmarshal([]byte(`{"Method":"pt","LR":0.5,"WeightDecay":0.25,"MaxGradNorm":2}`), &s)
	want := optim.Config{LR: 0.5, WeightDecay: 0.25, Beta1: 0.9, Beta2: 0.999, Epsilon: 1e-8, MaxGradNorm: 2}
	if err != nil || s.Method != "pt" || s.OptimizerConfig != want {
		t.Errorf("got method %q and %+v (%v), want pt and %+v", s.Method, s.OptimizerConfig, err, want)
	}
}

func TestLoRASpecOfTheFirstRelease(t *testing.T) {
	stored := []byte(`{"lora":{"r":8,"lora_alpha":8,"target_modules":["q"],"d_model":64,"inner_dim":64,"d_ff":128,
		"num_layers":2,"num_decoder_layers":2}}`)
	for rank, same := range map[int]bool{8: true, 4: false} {
		var want Spec
		want.LoRA = &adapter.LoRAConfig{Rank: rank, Alpha: 8, Targets: []string{"q"}}
		if diff, err := DiffSpec(stored, want); err != nil || (diff == "") != same {
			t.Errorf("rank %d: got the difference %q, %v", rank, diff, err)
		}
	}
}

func TestDiffSpecNamesTheMethodFirst(t *testing.T) {
	have := Spec{AdapterConfig: AdapterConfig{Method: "head"}}
	want := Spec{
		TrainExamples: 1, EvalExamples: 1, Parameters: 1, Epochs: 1, StepsPerEpoch: 1, Steps: 1, WarmupSteps: 1,
		AdapterConfig: AdapterConfig{Method: "lora"},
	}
	diff, err := DiffSpec(have.Canonical(), want)
	if err != nil || !strings.HasPrefix(diff, "method is head, want lora; ") ||
		!strings.HasSuffix(diff, "; and 2 more differences") {
		t.Errorf("got %q, %v, want the method, five other differences and a count of the rest", diff, err)
	}
}
