//go:build gpu && cgo

package process

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
)

// buildTags is used to build the programs under test.
const buildTags = "gpu"

// One and two GPUs give bitwise identical results, and workers log their device.
func TestGPUJob(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Devices, Value: "2"})
	var prompts [][]byte
	for _, gpus := range []string{"1", "2"} {
		out := filepath.Join(t.TempDir(), gpus)
		p := start(t, "dpt-coord", smallJob(out, "--local", "--gpus", gpus, "--dtype", "bf16", "--steps", "5")...)
		p.mustEnd(0)
		prompts = append(prompts, testutil.ReadFile(t, out, "adapter.safetensors"))
		if log := p.stderr.String(); !strings.Contains(log, "cuda/bf16/Emulated GPU") {
			t.Errorf("the log does not name the GPU:\n%s", log)
		}
	}
	if !bytes.Equal(prompts[0], prompts[1]) {
		t.Error("the prompt of two GPUs differs from that of one")
	}
}

// Without a driver, the programs use the CPU, and a worker that asks for a GPU names what is
// missing.
func TestGPUWithoutDriver(t *testing.T) {
	t.Setenv("DPT_LIBCUDA", filepath.Join(t.TempDir(), "libcuda.so.1"))
	coord := start(t, "dpt-coord", smallJob(t.TempDir(), "--steps", "2", "--listen", "127.0.0.1:0")...)
	cpu := start(t, "dpt-worker", "--coord", workerAddrOf(t, coord))
	cpu.mustEnd(0)
	coord.mustEnd(0)
	if want := "(auto: no NVIDIA driver)"; !strings.Contains(cpu.stderr.String(), want) {
		t.Errorf("got %q, want %q", cpu.stderr.String(), want)
	}
	w := start(t, "dpt-worker", "--gpu", "0")
	w.mustEnd(1)
	if want := "found no NVIDIA driver"; !strings.Contains(w.stderr.String(), want) {
		t.Errorf("got %q, want %q", w.stderr.String(), want)
	}
}

// A worker with an invalid GPU index lists the available GPUs and exits.
func TestGPUMissing(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Devices, Value: "2"})
	w := start(t, "dpt-worker", "--gpu", "3")
	w.mustEnd(1)
	if want := "GPU 3: this machine has 2 GPUs"; !strings.Contains(w.stderr.String(), want) {
		t.Errorf("got %q, want %q", w.stderr.String(), want)
	}
}

// An unusable GPU is reported at startup, before the worker waits for a coordinator.
func TestGPUUnsupportedDType(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Capability, Value: "75"})
	w := start(t, "dpt-worker", "--gpu", "0", "--dtype", "bf16")
	w.mustEnd(1)
	if want := "use dtype f32"; !strings.Contains(w.stderr.String(), want) {
		t.Errorf("got %q, want %q", w.stderr.String(), want)
	}
}

// A faulty kernel fails the job with the name of its op, and the model's files are not blamed.
func TestGPUFaultyKernel(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.DisabledKernel, Value: "attention_keys_f32_64"})
	p := start(t, "dpt-coord", smallJob(filepath.Join(t.TempDir(), "run"), "--local", "--gpus", "1")...)
	p.mustEnd(1)
	if log := p.stderr.String(); !strings.Contains(log, "AttentionBackward differs from the CPU") ||
		strings.Contains(log, "downloading") {
		t.Errorf("want the failed op and no download in the log:\n%s", log)
	}
}
