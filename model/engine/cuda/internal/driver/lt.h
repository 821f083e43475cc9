// This header wraps cuBLASLt with one cgo call per operation. An int result is a cublasStatus_t.
#ifndef DPT_LT_H
#define DPT_LT_H

#include "gpu.h"
#include "cublaslt.h"

// lt is a cuBLASLt handle for one GPU.
typedef struct lt lt;

// lt_matmul is y [rows,cols] = x [rows,depth]·w for row-major matrices. w is [depth,cols], or
// [cols,depth] if it is transposed. ld counts elements.
typedef struct {
	int64_t rows, cols, depth;
	int64_t y_ld, x_ld, w_ld;
	int transposed;
	int bf16;        // x and w are bfloat16, else float32
	int y_bf16;      // y is bfloat16
	int accumulate;  // y += x·w
} lt_matmul;

// lt_open creates a handle. On failure it returns NULL and writes the reason, and cuBLASLt's status if
// there is one.
lt *lt_open(gpu *c, void *library, int *status, char *reason, size_t size);
void lt_close(gpu *c, lt *l);

// lt_set_workspace gives all later matmuls device memory that is aligned to 256 bytes.
void lt_set_workspace(lt *l, uint64_t workspace, uint64_t size);

// lt_version returns a library's version, such as 120901 for 12.9.1, or 0 if it is not cuBLASLt.
size_t lt_version(void *library);

// lt_reason is the library's text for a status.
const char *lt_reason(lt *l, int status);

// lt_algorithms returns at most LT_LIMIT algorithms, best first. They fit in the workspace, do not
// use split-K, and require 16-byte aligned rows.
enum { LT_LIMIT = 16 };
int lt_algorithms(gpu *c, lt *l, const lt_matmul *p, lt_algorithm *found, int limit, int *count);

// lt_multiply launches a matmul with an algorithm that may have been selected for a different row
// count.
int lt_multiply(gpu *c, lt *l, const lt_matmul *p, const lt_algorithm *algorithm, uint64_t y, uint64_t x,
	uint64_t w);

#endif
