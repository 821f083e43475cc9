//go:build gpu && cgo

package process

import (
	"archive/zip"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
	"github.com/dptune/dpt/model/tiny"
)

// buildTags is used to build the programs under test.
const buildTags = "gpu"

// noCublasLt saves the trials of cuBLASLt's algorithms, which are slow to emulate. The tests of the guide
// and of gpu-check train with cuBLASLt.
var noCublasLt = emulated.Setting{Name: "DPT_LIBCUBLASLT", Value: "none"}

// One and two GPUs give bitwise identical results, and workers log their device.
func TestGPUJob(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Devices, Value: "2"}, noCublasLt)
	var prompts [][]byte
	for last, gpus := range []string{"1", "2"} {
		out := filepath.Join(t.TempDir(), gpus)
		p := start(t, "dpt-coord", smallJob(out, "--local", "--gpus", gpus, "--steps", "5")...)
		p.mustEnd(0)
		prompts = append(prompts, testutil.ReadFile(t, out, "adapter.safetensors"))
		assert.Contains(t, p.stderr.String(), fmt.Sprintf("cuda/bf16/Emulated GPU/GPU %d at ", last),
			"the log does not name the GPU")
	}
	assert.Equal(t, prompts[1], prompts[0], "the prompt of two GPUs differs from that of one")
}

// The kernels of those releases differ from today's, but their results on the emulator are bitwise identical.
func TestGPUResumesAnInterruptedRunOfAnEarlierRelease(t *testing.T) {
	for _, release := range []string{"0.12", "0.13"} {
		t.Run(release, func(t *testing.T) { checkGPURunResumes(t, release) })
	}
}

func checkGPURunResumes(t *testing.T, release string) {
	emulated.Use(t, noCublasLt)
	archive, err := zip.OpenReader("../../../../cmd/internal/commands/testdata/release-" + release + ".zip")
	require.NoError(t, err)
	defer archive.Close()
	t.Chdir(t.TempDir())
	require.NoError(t, os.CopyFS(".", archive))
	require.NoError(t, os.CopyFS("model", tiny.FS()))
	open := func(dir string) *run.Run {
		stored, err := run.Open(dir)
		require.NoError(t, err)
		return stored
	}
	before := open("gpu")

	flags := strings.Fields(string(testutil.ReadFile(t, "gpu.flags")))
	start(t, "dpt", append([]string{"train", "--out", "gpu"}, flags...)...).mustEnd(0)
	after := open("gpu")
	assert.Equal(t, before.JobID, after.JobID, "the run has started over")
	assert.Equal(t, before.Step+1, after.MixedFrom)
	assert.Equal(t, open("undisturbed/gpu").StateDigest, after.StateDigest)
}

// Without a driver, the programs use the CPU, and a worker that asks for a GPU names what is
// missing.
func TestGPUWithoutDriver(t *testing.T) {
	t.Setenv("DPT_LIBCUDA", filepath.Join(t.TempDir(), "libcuda.so.1"))
	coord := start(t, "dpt-coord", smallJob(t.TempDir(), "--steps", "2", "--listen", "127.0.0.1:0")...)
	cpu := start(t, "dpt-worker", "--coord", workerAddrOf(t, coord))
	cpu.mustEnd(0)
	coord.mustEnd(0)
	assert.Contains(t, cpu.stderr.String(), "(auto: no NVIDIA driver)")

	w := start(t, "dpt-worker", "--gpu", "0")
	w.mustEnd(4)
	assert.Contains(t, w.stderr.String(), "found no NVIDIA driver")
}

// A worker with an invalid GPU index lists the available GPUs and exits.
func TestGPUMissing(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Devices, Value: "2"})
	w := start(t, "dpt-worker", "--gpu", "3")
	w.mustEnd(4)
	assert.Contains(t, w.stderr.String(), "GPU 3: this machine has 2 GPUs")
}

// Workers that chose a GPU themselves would all take the first.
func TestGPUMustBeChosenAmongSeveral(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Devices, Value: "4"})
	for _, flag := range []string{"--engine=auto", "--engine=cuda"} {
		w := start(t, "dpt-worker", flag)
		w.mustEnd(4)
		assert.Contains(t, w.stderr.String(), "for i in $(seq 0 3); do dpt-worker FLAGS --gpu $i & done")
	}

	// The doctor chooses its device as a worker does.
	for _, flag := range []string{"--gpu=3", "--cpu", "--engine=cpu"} {
		start(t, "dpt", "doctor", flag).mustEnd(0)
	}
}

// An unusable GPU is reported at startup, before the worker waits for a coordinator.
func TestGPUUnsupportedDType(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Capability, Value: "75"})
	w := start(t, "dpt-worker", "--gpu", "0", "--dtype", "bf16")
	w.mustEnd(4)
	assert.Contains(t, w.stderr.String(), "use dtype f32")
}

// A faulty kernel fails the job with the name of its op, and the model's files are not blamed.
func TestGPUFaultyKernel(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.DisabledKernel, Value: "attention_keys_bf16_32"})
	p := start(t, "dpt-coord", smallJob(filepath.Join(t.TempDir(), "run"), "--local", "--gpus", "1")...)
	p.mustEnd(1) // The coordinator holds the job, so it does not ask to be replaced.
	log := p.stderr.String()
	assert.Contains(t, log, "AttentionBackward differs from the CPU")
	assert.NotContains(t, log, "downloading", "want the failed op and no download in the log")
}

// A worker does not bind its job to the CPU because its GPU is broken. A local command may fall back.
func TestGPUThatDoesNotStart(t *testing.T) {
	const systemNotReady = "802"
	emulated.Use(t, emulated.Setting{Name: emulated.Init, Value: systemNotReady})
	w := start(t, "dpt-worker")
	w.mustEnd(4)
	assert.Contains(t, w.stderr.String(), "--cpu")

	local := start(t, "dpt", "bench", "step", "--shape", "tiny", "--passes", "1")
	local.mustEnd(0)
	assert.Contains(t, local.stderr.String(), "the GPU does not start; using the CPU")
}

// A machine whose driver hangs is released, and can still train on its CPU.
func TestGPUThatNeverStarts(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Init, Value: "-1"})
	for code, p := range map[int]*process{
		4: start(t, "dpt-worker", "--gpu", "0", "--wait-timeout", "1s"),
		1: start(t, "dpt-coord", smallJob(t.TempDir(), "--local", "--gpus", "1", "--wait-timeout", "1s")...),
	} {
		p.mustEnd(code)
		assert.Contains(t, p.stderr.String(), "the GPU's driver has not responded for 1s")
	}

	patient := start(t, "dpt-worker", "--gpu", "0")
	start(t, "dpt-coord", smallJob(t.TempDir(), "--local", "--steps", "1")...).mustEnd(0)
	require.True(t, patient.stderr.Await("waiting for the GPU to start"), patient.stderr.String())
	require.NoError(t, patient.Process.Signal(syscall.SIGTERM))
	patient.mustEnd(1)
}

func TestGPUCrashInCublasLt(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.MatmulFault, Value: "crash"})
	p := start(t, "dpt", "bench", "step", "--shape", "tiny", "--gpu", "0")
	p.mustEnd(4)
	assert.Contains(t, p.stderr.String(), "DPT_LIBCUBLASLT=none")
	assert.NotContains(t, p.stderr.String(), "retrying")
}

// A server and a worker with --stay otherwise outlive their errors, and would look healthy.
func TestGPULostContext(t *testing.T) {
	trigger := filepath.Join(t.TempDir(), "lost")
	emulated.Use(t, emulated.Setting{Name: emulated.Lost, Value: trigger}, noCublasLt)
	out := filepath.Join(t.TempDir(), "run")
	start(t, "dpt-coord", smallJob(out, "--local", "--steps", "1")...).mustEnd(0)

	server := start(t, "dpt", "serve", out, "--gpu", "0", "--listen", "127.0.0.1:0")
	addr := testutil.FreeAddr(t)
	worker := start(t, "dpt-worker", "--coord", addr, "--gpu", "0", "--stay")
	startJob := func() *process {
		return start(t, "dpt-coord", smallJob(t.TempDir(), "--steps", "1", "--listen", addr)...)
	}
	startJob().mustEnd(0)

	var url string
	testutil.Eventually(t, "the server", func() bool {
		url = regexp.MustCompile(`http://[\d.:]+`).FindString(server.stderr.String())
		return url != ""
	})
	require.NoError(t, os.WriteFile(trigger, nil, 0o666))

	body := strings.NewReader(`{"model": "run", "prompt": "a", "max_tokens": 1}`)
	response, err := http.Post(url+"/v1/completions", "application/json", body)
	require.NoError(t, err)
	defer response.Body.Close()
	require.Equal(t, http.StatusInternalServerError, response.StatusCode)
	server.mustEnd(4)

	startJob()
	worker.mustEnd(4)
	assert.Contains(t, worker.stderr.String(), "CUDA error 719")
}
