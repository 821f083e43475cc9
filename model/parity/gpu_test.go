//go:build gpu && cgo

package parity_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
)

// TestGPU: on a GPU, models agree with Transformers and PyTorch as closely as on a CPU.
func TestGPU(t *testing.T) {
	emulated.Use(t)
	device = model.GPU(0)
	defer func() { device = model.CPU }()

	t.Run("forward", TestForward)
	t.Run("gradient", TestGradient)
	t.Run("per-layer prompts", TestPerLayerPrompts)
	t.Run("per-layer prompts in an encoder", TestPerLayerPromptsInEncoder)
	t.Run("encoders", TestEncoders)
	t.Run("decoders", TestDecoders)
	t.Run("variants", TestVariants)
	t.Run("weight gradients", TestWeightGradients)
	t.Run("fine-tuning", TestFineTuning)
}

func TestGPUCheckFailsOnHang(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "model"), 0o777))
	for name, text := range map[string]string{
		"gpu_check.py": string(testutil.ReadFile(t, "../../internal/dev/scripts/parity/gpu_check.py")),
		"dpt":          "#!/bin/sh\necho '{\"numerics\": \"cuda/f32/sm_75/\"}'",
		"model.test":   "#!/bin/sh\n",
		"driver.test":  "#!/bin/sh\n",
		"cuda.test":    "#!/bin/sh\nsleep 3600",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o777))
	}

	out, err := exec.Command("python3", filepath.Join(dir, "gpu_check.py"), "--timeout", "1").CombinedOutput()
	assert.Error(t, err)
	assert.Truef(t, regexp.MustCompile(`(?s)FAILED \(timed out\).*FAILED after`).Match(out),
		"want a failure that reports the timeout:\n%s", out)
}
