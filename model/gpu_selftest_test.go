//go:build gpu && cgo

package model

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
	"github.com/dptune/dpt/model/internal/selftest"
	"github.com/dptune/dpt/model/nn"
)

func parseConfig(t *testing.T, config string) nn.Architecture {
	t.Helper()
	files := map[string][]byte{"config.json": []byte(config)}
	arch, err := ParseArchitecture(func(name string) []byte { return files[name] })
	require.NoError(t, err)
	return arch
}

// publishedShapes returns configs with the values of published models that the self-test's
// miniature keeps. It limits T5's width to 768, so T5-Base also stands for T5-Large.
func publishedShapes() map[string]string {
	t5 := func(width, headDim int, activation string) string {
		return fmt.Sprintf(`{"model_type": "t5", "vocab_size": 32128, "d_model": %d, "d_kv": %d, "d_ff": 2048,
			"num_layers": 6, "num_heads": 8, "feed_forward_proj": %q, "tie_word_embeddings": %t}`,
			width, headDim, activation, activation == "relu")
	}
	encoder := func(kind string, width, heads int) string {
		return fmt.Sprintf(`{"model_type": %q, "vocab_size": 30522, "hidden_size": %d, "num_attention_heads": %d}`,
			kind, width, heads)
	}
	decoder := func(kind string, width, headDim int, theta float64) string {
		return fmt.Sprintf(`{"model_type": %q, "vocab_size": 49152, "hidden_size": %d, "head_dim": %d,
			"rope_theta": %g, "intermediate_size": 1536, "num_hidden_layers": 2, "num_attention_heads": 8,
			"max_position_embeddings": 2048, "eos_token_id": 1}`, kind, width, headDim, theta)
	}

	return map[string]string{
		"T5-Small":      t5(512, 64, "relu"),
		"T5-Base":       t5(768, 64, "relu"),
		"T5-3B":         t5(1024, 128, "relu"),
		"Flan-T5-Small": t5(512, 64, "gated-gelu"),
		"Flan-T5-XL":    t5(2048, 64, "gated-gelu"),

		"MiniLM":        encoder("bert", 384, 12),
		"BERT-Base":     encoder("bert", 768, 12),
		"MPNet-Base":    encoder("mpnet", 768, 12),
		"RoBERTa-Large": encoder("roberta", 1024, 16),

		"SmolLM2-135M": decoder("llama", 576, 64, 1e5),
		"Llama-3.2-1B": decoder("llama", 2048, 64, 5e5),
		"Llama-3-8B":   decoder("llama", 4096, 128, 5e5),
		"Qwen2.5-0.5B": decoder("qwen2", 896, 64, 1e6),
		"Qwen2.5-3B":   decoder("qwen2", 2048, 128, 1e6),
		"Qwen3-0.6B":   decoder("qwen3", 1024, 128, 1e6),
	}
}

// A real GPU rounds differently from the emulator, so a correct engine must pass with half of the
// tolerance, even if the emulator rounds coarsely.
func TestGPUSelfTestMargin(t *testing.T) {
	testutil.Extended(t)
	emulated.Use(t)
	t.Setenv(emulated.Coarse, "1")
	t.Setenv("DPT_LIBCUBLASLT", "none") // The emulated cuBLASLt does not round like tensor cores.

	// Float32 is far from its tolerance and slow to emulate, so one shape of each family suffices.
	alsoInF32 := []string{"T5-Small", "MiniLM", "Qwen3-0.6B"}

	for name, config := range publishedShapes() {
		for _, dtype := range emulated.DTypes() {
			if dtype == f32 && !slices.Contains(alsoInF32, name) {
				continue
			}

			t.Run(name+"/"+dtype, func(t *testing.T) {
				e, err := OpenEngine(Options{Device: GPU(0), DType: dtype})
				require.NoError(t, err)
				defer e.Close()

				full := toleranceOf(e)
				half := selftest.Tolerance{Distance: full.Distance / 2, Norm: full.Norm / 2}
				assert.NoError(t, selftest.Run(e.(engine.Trainer), parseConfig(t, config), half))
			})
		}
	}
}
