package job

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

func TestOnlyLargeLoRAGradientsAreRounded(t *testing.T) {
	const large, small = 294_912, 20_000
	for name, test := range map[string]struct {
		method, optimizer string
		parameters        int
		rounds            bool
		wantBits          int
		wantSize          int
	}{
		"a large LoRA":     {adapter.MethodLoRA, optim.AdamW, large, true, 4, 2 * large},
		"a small LoRA":     {adapter.MethodLoRA, optim.AdamW, small, true, 0, 5 * small},
		"a LoRA with Muon": {adapter.MethodLoRA, optim.Muon, large, true, 0, 5 * large},
		"a stored 0.3 job": {adapter.MethodLoRA, optim.AdamW, large, false, 0, 5 * large},
		"a very large DPT": {"dpt", optim.AdamW, large, true, 0, 5 * large},
		"full fine-tuning": {adapter.MethodFull, optim.AdamW, large, true, 0, 5 * large},
	} {
		s := PaperSettings()
		s.Method = test.method
		s.Optimizer = test.optimizer
		s.RoundsGradients = test.rounds

		spec := Spec{Parameters: test.parameters, GradientBits: gradientBits(s, test.parameters)}
		assert.Equal(t, test.wantBits, spec.GradientBits, name)
		assert.Equal(t, test.wantSize, spec.GradientSize(), name)
	}
}
