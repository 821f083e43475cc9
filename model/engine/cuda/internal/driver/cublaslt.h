// This header declares the required subset of NVIDIA's cublasLt.h, so that builds do not depend on
// it. lt_test.go checks it against the original.
#ifndef DPT_CUBLASLT_H
#define DPT_CUBLASLT_H

#include <stddef.h>
#include <stdint.h>

enum { LT_SUCCESS = 0, LT_ALLOC_FAILED = 3, LT_NOT_SUPPORTED = 15 }; // cublasStatus_t
enum { LT_R_32F = 0, LT_R_16BF = 14 };          // cudaDataType_t
enum { LT_COMPUTE_32F = 68 };                   // cublasComputeType_t
enum { LT_OP_T = 1 };                           // cublasOperation_t
enum { LT_DESC_TRANSA = 3 };                    // cublasLtMatmulDescAttributes_t
enum { LT_REDUCTION_NONE = 0 };                 // cublasLtReductionScheme_t
enum {                                          // cublasLtMatmulPreferenceAttributes_t
	LT_PREF_WORKSPACE = 1,
	LT_PREF_REDUCTION = 3,
	LT_PREF_ALIGNMENT_A = 5,
	LT_PREF_ALIGNMENT_B = 6,
	LT_PREF_ALIGNMENT_C = 7,
	LT_PREF_ALIGNMENT_D = 8,
};

typedef struct {
	uint64_t data[8];
} lt_algorithm; // cublasLtMatmulAlgo_t

typedef struct {
	lt_algorithm algorithm;
	size_t workspace;
	int status;
	float waves;
	int reserved[4];
} lt_result; // cublasLtMatmulHeuristicResult_t

// Function names omit the cublasLt prefix, and descriptors are void pointers.
#define LT_FUNCTIONS(F) \
	F(int, Create, (void **handle)) \
	F(int, Destroy, (void *handle)) \
	F(size_t, GetVersion, (void)) \
	F(const char *, GetStatusString, (int status)) \
	F(int, MatmulDescCreate, (void **desc, int compute, int scale)) \
	F(int, MatmulDescDestroy, (void *desc)) \
	F(int, MatmulDescSetAttribute, (void *desc, int attribute, const void *value, size_t size)) \
	F(int, MatrixLayoutCreate, (void **layout, int type, uint64_t rows, uint64_t cols, int64_t ld)) \
	F(int, MatrixLayoutDestroy, (void *layout)) \
	F(int, MatmulPreferenceCreate, (void **preference)) \
	F(int, MatmulPreferenceDestroy, (void *preference)) \
	F(int, MatmulPreferenceSetAttribute, (void *preference, int attribute, const void *value, size_t size)) \
	F(int, MatmulAlgoGetHeuristic, (void *handle, void *desc, void *a, void *b, void *c, void *d, \
		void *preference, int limit, lt_result *results, int *count)) \
	F(int, Matmul, (void *handle, void *desc, const void *alpha, const void *a, void *a_layout, const void *b, \
		void *b_layout, const void *beta, const void *c, void *c_layout, void *d, void *d_layout, \
		const lt_algorithm *algorithm, void *workspace, size_t workspace_size, void *stream))

#endif
