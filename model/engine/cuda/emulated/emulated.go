// Package emulated builds CPU implementations of libcuda.so.1 and libcublasLt for testing the CUDA
// engine without a GPU.
//
// It compiles the real kernel sources with g++ and runs a block's threads as fibers, so barriers,
// shuffles and tensor core instructions keep their semantics. Stream work runs as late as the API
// allows, and new memory is filled with NaN. The emulator detects:
//
//   - deadlocks and invalid warp masks;
//   - accesses to freed memory or beyond an allocation's last page;
//   - kernel arguments of the wrong size;
//   - a wrong or missing context.
//
// DPT_EMULATED_CHECK=1 instruments every memory access, at a large slowdown, and reports the source
// lines of data races and of misaligned or out-of-bounds accesses.
//
// It does not model performance, tensor core rounding or cuBLASLt's heuristics.
package emulated

import (
	"cmp"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Libraries holds the paths of the emulated libraries.
type Libraries struct {
	CUDA     string // libcuda.so.1
	CublasLt string // libcublasLt.so.13
}

// Setting is an environment variable that configures the emulated GPU.
type Setting struct{ Name, Value string }

// Setting names, with their defaults.
const (
	Devices    = "DPT_EMULATED_DEVICES"    // number of GPUs: 1
	Memory     = "DPT_EMULATED_MEMORY"     // bytes of each: 4 GiB
	Capability = "DPT_EMULATED_CAPABILITY" // compute capability: 90 for 9.0
	Driver     = "DPT_EMULATED_DRIVER"     // version of the driver's API: 13000 for 13.0
	Init       = "DPT_EMULATED_INIT"       // result of cuInit: 0
	Exclusive  = "DPT_EMULATED_EXCLUSIVE"  // 1 simulates another process holding the GPU exclusively
	Seed       = "DPT_EMULATED_SEED"       // seeds the thread schedule; 0 runs threads in index order
	Threads    = "DPT_EMULATED_THREADS"    // host threads: one per CPU
	Check      = "DPT_EMULATED_CHECK"      // 1 checks every memory access
	Unstable   = "DPT_EMULATED_UNSTABLE"   // n makes the first n cuBLASLt algorithms depend on the batch
	// Instability selects what unstable algorithms depend on: 0, whether there are over 100 rows;
	// 1, the exact row count; 2, the row's position.
	Instability = "DPT_EMULATED_INSTABILITY"

	Multiprocessors = "DPT_EMULATED_MULTIPROCESSORS" // SM count: 4
	DisabledKernel  = "DPT_EMULATED_DISABLED_KERNEL" // name of a kernel whose launches do nothing
	// MatmulFault injects a fault into cuBLASLt. "zero backward" and "zero first" zero the results of
	// backward matmuls and of the first algorithm. "reject large" and "reorder large" apply above
	// 1,500 rows. "out of memory" fails every matmul.
	MatmulFault = "DPT_EMULATED_MATMUL_FAULT"
)

// DTypes returns the dtypes to test. Set DPT_TEST_DTYPES=f32 for a GPU without bfloat16.
func DTypes() []string { return strings.Split(cmp.Or(os.Getenv("DPT_TEST_DTYPES"), "f32,bf16"), ",") }

// Use runs the test on the emulated GPU, or on a real one if DPT_TEST_GPU=1. It skips the test if
// settings are requested on a real GPU, or if there is no C++ compiler.
func Use(t testing.TB, settings ...Setting) {
	t.Helper()
	if os.Getenv("DPT_TEST_GPU") == "1" {
		if len(settings) > 0 {
			t.Skip("DPT_TEST_GPU=1: this test requires the emulated GPU")
		}
		return
	}

	if !haveCompiler() {
		t.Skip("the emulated GPU needs a C++ compiler; found none: install g++, or set CXX")
	}

	l, err := Build()
	require.NoError(t, err)

	t.Setenv("DPT_LIBCUDA", l.CUDA)
	t.Setenv("DPT_LIBCUBLASLT", l.CublasLt)
	for _, s := range settings {
		t.Setenv(s.Name, s.Value)
	}
}
