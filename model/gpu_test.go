//go:build gpu && cgo

package model

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
)

// noCublasLt is for tests that do not concern matmuls. The trials of cuBLASLt's algorithms take most of
// the time in which the emulator opens a model.
var noCublasLt = emulated.Setting{Name: "DPT_LIBCUBLASLT", Value: "none"}

// On a GPU, micro-batch results are independent of how they are grouped into passes.
func TestGPUDeterminism(t *testing.T) {
	emulated.Use(t)
	for _, dtype := range emulated.DTypes() {
		t.Run(dtype, func(t *testing.T) { checkMicroBatches(t, goldenDir, Options{Device: GPU(0), DType: dtype}) })
	}
}

// TestGPUMemory checks that an oversized batch is split without changing results, and that an
// oversized example is an error.
func TestGPUMemory(t *testing.T) {
	const most = 1 << 40
	compute := func(t *testing.T, memory int) (Result, []float32) {
		emulated.Use(t, emulated.Setting{Name: emulated.Memory, Value: fmt.Sprint(memory << 20)})
		// Lift the automatic limit so that the GPU runs out of memory.
		b := openWith(t, goldenDir, Options{Device: GPU(0), DType: f32, MaxMemory: most})
		res, grad, err := b.LossGrad(soft(randomPrompt(5, b.Dim())), randomPairs(24, b.VocabSize()))
		require.NoError(t, err)
		assert.Equalf(t, memory == gpuShort, b.net.MaxElems() < most/4, "%d MiB are too few", memory)

		return res, grad
	}

	var want, got Result
	var wantGrad, gotGrad []float32
	t.Run("enough", func(t *testing.T) { want, wantGrad = compute(t, 1024) })
	t.Run("short", func(t *testing.T) { got, gotGrad = compute(t, gpuShort) })
	assert.Equal(t, want.Losses, got.Losses, "results differ under a memory limit")
	assert.Equal(t, wantGrad, gotGrad, "results differ under a memory limit")

	t.Run("none", func(t *testing.T) {
		emulated.Use(t, emulated.Setting{Name: emulated.Memory, Value: "100000"})
		_, err := Open(goldenDir, Options{Device: GPU(0)})
		require.ErrorAs(t, err, new(*EngineError), "a model on a GPU of 100 kB")
		assert.ErrorContains(t, err, "out of GPU memory", "a model on a GPU of 100 kB")
	})
}

// gpuShort is how many MiB hold cuBLASLt's workspace, the weights and a few examples, but not 24.
const gpuShort = 32 + 7

// TestGPUOrCPU checks device selection, and that auto reports its reason.
func TestGPUOrCPU(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Devices, Value: "1"}, noCublasLt)
	for _, c := range []struct {
		opt  Options
		want string // prefix of the engine name, or substring of the error
	}{
		{Options{}, "cuda/bf16/Emulated GPU"},
		{Options{Device: GPU(0), DType: f32}, "cuda/f32/"},
		{Options{Engine: "cuda", DType: bf16}, "cuda/bf16/"},
		{Options{Engine: "portable"}, "portable/"},
		{Options{Device: GPU(1)}, "GPU 1: this machine has 1 GPU"},
		{Options{Device: CPU, Engine: "cuda"}, "engine cuda on device cpu"},
		{Options{Device: GPU(0), Engine: "portable"}, "engine portable on device gpu 0"},
	} {
		b, err := Open(goldenDir, c.opt)
		if err != nil {
			assert.ErrorContainsf(t, err, c.want, "%+v", c.opt)

			continue
		}
		assert.Truef(t, strings.HasPrefix(b.EngineName(), c.want),
			"%+v: engine %q, want %q", c.opt, b.EngineName(), c.want)
		b.Close()
	}

	t.Run("no GPU", func(t *testing.T) {
		emulated.Use(t, emulated.Setting{Name: emulated.Devices, Value: "0"})
		b, err := Open(goldenDir, Options{})
		require.NoError(t, err)
		defer b.Close()
		name := b.EngineName()
		assert.Falsef(t, strings.HasPrefix(name, "cuda"), "engine %q", name)
		assert.Contains(t, name, "(auto: fallback after engine cuda: ")
	})
}

func TestGPUAutoDType(t *testing.T) {
	for _, c := range []struct {
		name, capability, dtype, job string
		want                         string
	}{
		{"A100", "80", auto, "", "cuda/bf16/"},
		{"T4", "75", auto, "", "cuda/f32/"},
		{"A100 resuming f32", "80", auto, "cuda/f32/sm_80/0", "cuda/f32/"},
		{"A100 joining CPUs", "80", auto, "cpu/f32/0", "cuda/bf16/"},
		{"T4 joining bf16", "75", auto, "cuda/bf16/sm_80/0", "cuda/f32/"},
		{"explicit", "80", bf16, "cuda/f32/sm_80/0", "cuda/bf16/"},
	} {
		t.Run(c.name, func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: emulated.Capability, Value: c.capability})
			e, err := OpenEngine(Options{Device: GPU(0), DType: c.dtype, JobNumerics: c.job})
			require.NoError(t, err)
			defer e.Close()

			assert.Regexp(t, "^"+c.want, e.Numerics())
		})
	}
}

// TestGPUNearCPU compares the direction of the GPU's bfloat16 gradient with the CPU's float32
// gradient.
func TestGPUNearCPU(t *testing.T) {
	emulated.Use(t)
	gradient := func(o Options) (float64, []float32) {
		b := openWith(t, "tiny/data", o)
		res, grad, err := b.LossGrad(soft(randomPrompt(5, b.Dim())), randomPairs(3, b.VocabSize()))
		require.NoError(t, err)
		return res.Loss, grad
	}

	wantLoss, want := gradient(Options{Device: CPU})
	for _, c := range []struct {
		dtype           string
		loss, direction float64 // relative, and 1 − cosine
	}{{f32, 1e-5, 1e-8}, {bf16, 0.01, 0.001}} {
		if !slices.Contains(emulated.DTypes(), c.dtype) {
			continue
		}

		loss, got := gradient(Options{Device: GPU(0), DType: c.dtype})
		var dot, n0, n1 float64
		for i := range want {
			dot += float64(got[i]) * float64(want[i])
			n0 += float64(got[i]) * float64(got[i])
			n1 += float64(want[i]) * float64(want[i])
		}

		off := 1 - dot/math.Sqrt(n0*n1)
		t.Logf("%s: loss %v, CPU %v; 1 − cosine %.2g", c.dtype, loss, wantLoss, off)
		assert.LessOrEqual(t, math.Abs(loss-wantLoss), c.loss*wantLoss, c.dtype)
		assert.LessOrEqual(t, off, c.direction, c.dtype)
	}
}

func TestGPULoRA(t *testing.T) {
	emulated.Use(t)
	for _, dtype := range emulated.DTypes() {
		t.Run(dtype, func(t *testing.T) { checkLoRA(t, Options{Device: GPU(0), DType: dtype}, 3) })
	}
	t.Run("aligned rank", func(t *testing.T) { checkLoRA(t, Options{Device: GPU(0), DType: f32}, 8) })
}

// A disabled kernel fails the self-test with the name of its op.
func TestGPUSelfTestDetectsFaults(t *testing.T) {
	for _, c := range []struct{ dtype, kernel, op string }{
		{f32, "attention_keys_f32_64", "AttentionBackward"},
		{bf16, "attention_keys_bf16_32", "AttentionBackward"},
		{f32, "shared_keys_f32", "SharedAttentionBackward"},
		{f32, "merge_attention", "MergeAttention"},
		{f32, "argmax", "Argmax"},
		{f32, "choose", "Choose"},
		{f32, "matmul_f32_spans", "LinearWeightGradients"},
		{f32, "products", "AddToSum"},
		{f32, "sum_fixed", "AddToSum"},
	} {
		t.Run(c.kernel, func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: emulated.DisabledKernel, Value: c.kernel}, noCublasLt)
			_, err := Open(goldenDir, Options{Device: GPU(0), DType: c.dtype})
			require.ErrorAs(t, err, new(*EngineError))
			assert.ErrorContains(t, err, " "+c.op)
		})
	}

	emulated.Use(t, emulated.Setting{Name: emulated.DisabledKernel, Value: "norm_backward"})
	name := openWith(t, goldenDir, Options{}).EngineName()
	assert.Falsef(t, strings.HasPrefix(name, "cuda"), "got engine %q", name)
	assert.Contains(t, name, "NormBackward differs", "want a CPU engine and the failed op")
}

func TestGPUSelfTestChecksPooling(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.DisabledKernel, Value: "means"}, noCublasLt)
	_, err := Open("parity/testdata/encoders/bert", Options{Device: GPU(0), DType: f32})
	assert.ErrorContains(t, err, "the result of DownloadMeans")
}

// lostGradient is an engine that loses the prompt's gradient whenever the host has not waited for the
// previous op, so that the comparison of the ops cannot see it.
type lostGradient struct {
	engine.Trainer
	waited bool
}

func (e *lostGradient) DownloadFloat32(dst []float32, src engine.Tensor) error {
	e.waited = true
	return e.Trainer.DownloadFloat32(dst, src)
}

func (e *lostGradient) NormBackward(dx, dy, x, r engine.Tensor, g engine.NormWeight) {
	e.waited = false
	e.Trainer.NormBackward(dx, dy, x, r, g)
}

func (e *lostGradient) EmbedBackward(dprompt, dx engine.Tensor, ids engine.Index) {
	if e.waited {
		e.Trainer.EmbedBackward(dprompt, dx, ids)
	}
}

func TestGPUDoctorRejectsAGradientOfZeros(t *testing.T) {
	testutil.Extended(t)
	emulated.Use(t, noCublasLt)
	wrap := func(e engine.Engine) engine.Engine { return &lostGradient{Trainer: e.(engine.Trainer)} }
	v, err := Verify(reluDir, Options{Device: GPU(0), DType: bf16, Wrap: wrap})
	require.NoError(t, err)

	passed := map[string]bool{}
	for _, check := range v.Checks {
		passed[check.Subject] = check.Passed
	}
	want := map[string]bool{"ops": true, "repetition": false, "loss": true, "gradient": false, "decoding": true}
	assert.Equal(t, want, passed)
}

// If cuBLASLt's backward matmuls return zeros, the gradients must still match the CPU's.
func TestGPUFaultyCublasLt(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.MatmulFault, Value: "zero backward"},
		emulated.Setting{Name: emulated.Capability, Value: "75"})
	checkLoRA(t, Options{Device: GPU(0)}, 3)
}
