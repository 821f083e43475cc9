//go:build gpu && cgo

package driver

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// cublasltCheck compiles only if cublaslt.h agrees with NVIDIA's header.
const cublasltCheck = `
#include <cublasLt.h>
#include <type_traits>
#include "cublaslt.h"

#define EQUAL(ours, theirs) static_assert((int)ours == (int)theirs, #ours);
EQUAL(LT_SUCCESS, CUBLAS_STATUS_SUCCESS)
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

// Functions are alike if their results and parameters are pointers or numbers of the same size.
template <class A, class B>
constexpr bool same = sizeof(A) == sizeof(B) && std::is_pointer<A>::value == std::is_pointer<B>::value;
template <class R, class... A, class Q, class... B> constexpr bool alike(R (*)(A...), Q (*)(B...)) {
	if constexpr (sizeof...(A) == sizeof...(B)) return same<R, Q> && (same<A, B> && ...);
	else return false;
}
#define FUNCTION(result, name, parameters) static_assert(alike((result(*) parameters)0, cublasLt##name), #name);
LT_FUNCTIONS(FUNCTION)
`

// TestDeclarations compares cublaslt.h with NVIDIA's header: that of a toolkit, or that in the
// folders that DPT_TEST_CUBLAS_INCLUDE names.
func TestDeclarations(t *testing.T) {
	folders := filepath.SplitList(os.Getenv("DPT_TEST_CUBLAS_INCLUDE"))
	if len(folders) == 0 {
		folders = []string{"/usr/local/cuda/include"}
	}
	args := []string{"-std=c++17", "-fsyntax-only", "-x", "c++", "-I."}
	found := false
	for _, dir := range folders {
		args = append(args, "-isystem", dir, "-isystem", filepath.Join(dir, "cccl")) // as CUDA 13 has it
		_, err := os.Stat(filepath.Join(dir, "cublasLt.h"))
		found = found || err == nil
	}
	if !found {
		t.Skipf("found no cublasLt.h in %v: name the folders of NVIDIA's headers in DPT_TEST_CUBLAS_INCLUDE", folders)
	}
	if _, err := exec.LookPath("g++"); err != nil {
		t.Skip("found no g++ to compare the headers with")
	}
	c := exec.Command("g++", append(args, "-")...)
	c.Stdin = strings.NewReader(cublasltCheck)
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
