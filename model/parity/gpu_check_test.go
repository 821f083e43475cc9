//go:build gpu && cgo

package parity_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
)

// checkRun is the outcome of gpu_check.py.
type checkRun struct {
	exitCode                int
	report, verdict, output string
}

// runBundle runs the files of "make gpu-check" on an emulated GPU of the given compute capability. It
// runs a copy, which cannot find in the clone what the bundle lacks.
func runBundle(t *testing.T, capability string, flags ...string) checkRun {
	t.Helper()
	bundle := os.Getenv("DPT_TEST_BUNDLE")
	if bundle == "" {
		t.Skip("make gpu-test builds the bundle and runs this test")
	}
	emulated.Use(t, emulated.Setting{Name: emulated.Capability, Value: capability})
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS(bundle)))

	cmd := exec.Command("python3", filepath.Join(dir, "gpu_check.py"), "--small", "--peer-seconds=0", "--timeout=3000")
	cmd.Args = append(cmd.Args, flags...)
	cmd.Dir = t.TempDir()
	printed, err := cmd.CombinedOutput()
	t.Logf("%s", printed)
	require.NotNil(t, cmd.ProcessState, err)

	run := checkRun{
		exitCode: cmd.ProcessState.ExitCode(),
		report:   string(testutil.ReadFile(t, dir, "report.md")),
		output:   string(testutil.ReadFile(t, dir, "report-output.txt")),
	}
	_, run.verdict, _ = strings.Cut(run.report, "## Verdict")
	return run
}

func TestGPUCheckPasses(t *testing.T) {
	t.Setenv("DPT_NODES", "4") // The user's settings must not reach the check's jobs.
	run := runBundle(t, "80")
	require.Zero(t, run.exitCode)

	for _, want := range []string{
		"in f32, compared with the CPU: passed", "in bf16, compared with the CPU: passed",
		"Equal digests on one and two workers: passed", "The last step is evaluated: passed",
		"survive a killed worker and leader: passed", "| native kernels |",
		"| tiny | dpt |", "| tiny | per-layer-dpt |", "| tiny | lora |", "| tiny | generation |",
	} {
		assert.Contains(t, run.report, want)
	}
	assert.Contains(t, run.verdict, "Not run: sanitizer")
	assert.Contains(t, run.verdict, "Not run: pytorch")
	assert.Equal(t, 2, strings.Count(run.verdict, "Not run"))
	assert.Contains(t, run.verdict, "Random weights: tiny in the benchmarks")
	assert.Contains(t, run.verdict, "doctor in f32: cuBLASLt was used for all weights")
	assert.Contains(t, run.verdict, "job in bf16: cuBLASLt was used for all weights")

	// The suite runs these tests only in the bundle.
	for name := range strings.SplitSeq(os.Getenv("DPT_TEST_BUNDLED"), "|") {
		assert.Contains(t, run.output, "--- PASS: "+name)
	}
}

func TestGPUCheckContinuesAfterAFault(t *testing.T) {
	t.Setenv(emulated.DisabledKernel, "cross_entropy")
	run := runBundle(t, "75", "--only", "doctor", "matmuls")
	assert.Equal(t, 1, run.exitCode)
	assert.Regexp(t, `(?s)commit .*cublasLt 13.*## doctor`, run.report, "the versions come first")
	assert.Contains(t, run.report, "CrossEntropyForward differs from the CPU")
	assert.Contains(t, run.report, "Benchmarks in f32: passed")
	assert.Contains(t, run.verdict, "FAILED: doctor")
}

// The engine avoids a wrong cuBLASLt, so every comparison of the doctor passes.
func TestGPUCheckReportsWrongCublas(t *testing.T) {
	t.Setenv(emulated.MatmulFault, "zero backward")
	run := runBundle(t, "75", "--only", "doctor")
	assert.Equal(t, 1, run.exitCode)
	assert.Contains(t, run.verdict, "FAILED: doctor: cuBLASLt's results in f32")
	assert.Contains(t, run.verdict, "cuBLASLt was replaced by slower kernels")
}

func TestGPUCheckDoesNotBlameTheGPUForItsSanitizer(t *testing.T) {
	tools := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(tools, "compute-sanitizer"), []byte("not a program"), 0o700))
	t.Setenv("PATH", tools+string(filepath.ListSeparator)+os.Getenv("PATH"))

	run := runBundle(t, "75", "--only", "sanitizer")
	assert.Zero(t, run.exitCode)
	assert.Contains(t, run.verdict, "Not run: sanitizer: compute-sanitizer does not start")
}

func TestGPUCheckFailsWithoutItsModel(t *testing.T) {
	t.Setenv("HF_HUB_OFFLINE", "1")
	run := runBundle(t, "75", "--only", "job", "--model", "owner/absent")
	assert.Equal(t, 1, run.exitCode)
	assert.Contains(t, run.verdict, "Not run: job: the model is unavailable")
}

func TestGPUCheckFailsOnHang(t *testing.T) {
	run := runBundle(t, "75", "--only", "engine_tests", "--timeout=0")
	assert.Equal(t, 1, run.exitCode)
	assert.Contains(t, run.report, "batch invariance: FAILED (timed out)")
	assert.Contains(t, run.verdict, "FAILED: engine_tests")
}
