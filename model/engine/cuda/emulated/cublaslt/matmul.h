// This header declares a float32 CPU matmul.
#pragma once
#include <cstddef>
#include <cstdint>

// Operand is column-major, in float32 or bfloat16; `transposed` swaps its rows and columns.
struct Operand {
	const void *p;
	int64_t ld;
	bool bf16, transposed;
};

// This function sets column-major d [m,n] to alpha·a·b + beta·c for a [m,k] and b [k,n].
//
// k is split into `parts` ranges that are summed sequentially, so each element depends only on its
// row of a and column of b.
void matmul(size_t m, size_t n, size_t k, int parts, float alpha, Operand a, Operand b, float beta, Operand c, void *d,
    int64_t ldd, bool bf16);
