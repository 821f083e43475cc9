//go:build emulated && cgo && unix

// These are the kernels of avx512bf16_amd64.c, as generic vectors with emulated bfloat16 instructions.

#include "kernels.h"

#include <immintrin.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TARGET "avx2,fma"
#include "target_begin.h"

#define TABLE dpt_kernels_emulated_avx512bf16
#define AMX_TABLE dpt_kernels_emulated_amx
#define NAME "avx512bf16"
#define VL 16
#define NR_VECTORS 4
#define HAVE_DPBF16 1
#define INSTRUCTIONS "emulated/instructions.h"
#define INLINE static inline __attribute__((unused))
#define UNROLL
#include "kernels_impl.h"

#include "target_end.h"
