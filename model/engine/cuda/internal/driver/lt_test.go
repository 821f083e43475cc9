//go:build gpu && cgo

package driver

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// cublasltCheck compiles only if cublaslt.h agrees with NVIDIA's header.
const cublasltCheck = `
#include <type_traits>
#include "cublaslt.h"

#define EQUAL(ours, theirs) static_assert((int)ours == (int)theirs, #ours);
EQUAL(LT_SUCCESS, CUBLAS_STATUS_SUCCESS)
EQUAL(LT_ALLOC_FAILED, CUBLAS_STATUS_ALLOC_FAILED)
EQUAL(LT_NOT_SUPPORTED, CUBLAS_STATUS_NOT_SUPPORTED)
EQUAL(LT_R_32F, CUDA_R_32F)
EQUAL(LT_R_16BF, CUDA_R_16BF)
EQUAL(LT_COMPUTE_32F, CUBLAS_COMPUTE_32F)
EQUAL(LT_OP_T, CUBLAS_OP_T)
EQUAL(LT_DESC_TRANSA, CUBLASLT_MATMUL_DESC_TRANSA)
EQUAL(LT_REDUCTION_NONE, CUBLASLT_REDUCTION_SCHEME_NONE)
EQUAL(LT_PREF_WORKSPACE, CUBLASLT_MATMUL_PREF_MAX_WORKSPACE_BYTES)
EQUAL(LT_PREF_REDUCTION, CUBLASLT_MATMUL_PREF_REDUCTION_SCHEME_MASK)
EQUAL(LT_PREF_ALIGNMENT_A, CUBLASLT_MATMUL_PREF_MIN_ALIGNMENT_A_BYTES)
EQUAL(LT_PREF_ALIGNMENT_B, CUBLASLT_MATMUL_PREF_MIN_ALIGNMENT_B_BYTES)
EQUAL(LT_PREF_ALIGNMENT_C, CUBLASLT_MATMUL_PREF_MIN_ALIGNMENT_C_BYTES)
EQUAL(LT_PREF_ALIGNMENT_D, CUBLASLT_MATMUL_PREF_MIN_ALIGNMENT_D_BYTES)

EQUAL(sizeof(lt_algorithm), sizeof(cublasLtMatmulAlgo_t))
EQUAL(sizeof(lt_result), sizeof(cublasLtMatmulHeuristicResult_t))
EQUAL(offsetof(lt_result, workspace), offsetof(cublasLtMatmulHeuristicResult_t, workspaceSize))
EQUAL(offsetof(lt_result, status), offsetof(cublasLtMatmulHeuristicResult_t, state))

// Functions match if their results and parameters are pointers or integers of the same size.
template <class A, class B>
constexpr bool same = sizeof(A) == sizeof(B) && std::is_pointer<A>::value == std::is_pointer<B>::value;
template <class R, class... A, class Q, class... B> constexpr bool alike(R (*)(A...), Q (*)(B...)) {
	if constexpr (sizeof...(A) == sizeof...(B)) return same<R, Q> && (same<A, B> && ...);
	else return false;
}
#define FUNCTION(result, name, parameters) static_assert(alike((result(*) parameters)0, cublasLt##name), #name);
LT_FUNCTIONS(FUNCTION)
`

// TestDeclarations checks cublaslt.h against each CUDA include directory in DPT_TEST_CUDA_INCLUDE.
func TestDeclarations(t *testing.T) {
	testutil.Extended(t)
	dirs := strings.Fields(os.Getenv("DPT_TEST_CUDA_INCLUDE"))
	require.NotEmpty(t, dirs, "DPT_TEST_CUDA_INCLUDE is not set; run make gpu-test, which downloads NVIDIA's headers")

	for _, dir := range dirs {
		c := exec.Command("g++", "-std=c++23", "-fsyntax-only", "-x", "c++", "-I.",
			"-isystem", dir, "-isystem", filepath.Join(dir, "cccl"), "-include", filepath.Join(dir, "cublasLt.h"), "-")
		c.Stdin = strings.NewReader(cublasltCheck)
		out, err := c.CombinedOutput()
		assert.NoErrorf(t, err, "%s\n%s", dir, out)
	}
}
