//go:build cgo && unix

#include "kernels.h"

// This file defines two tables, which share all kernels but their matmuls: one for AVX-512 BF16, and
// one for the CPUs that also have AMX.

#include <immintrin.h>
#include <math.h>
#include <string.h>

#define TARGET "avx2,fma,avx512f,avx512bw,avx512dq,avx512vl,avx512bf16"
#include "target_begin.h"

#define TABLE dpt_kernels_avx512bf16
#define AMX_TABLE dpt_kernels_amx
#define NAME "avx512bf16"
#define AVX512 1
#define VL 16         // floats in a vector
#define NR_VECTORS 4  // vectors in a row of a microtile
#define HAVE_DPBF16 1 // hardware bfloat16 dot products
#define INSTRUCTIONS "instructions.h"
#include "kernels_impl.h"

#include "target_end.h"
