//go:build cgo && unix

#include "kernels.h"

#include <immintrin.h>
#include <math.h>
#include <string.h>

#define TARGET "avx2,fma,avx512f,avx512bw,avx512dq,avx512vl"
#include "target_begin.h"

#define TABLE dpt_kernels_avx512
#define NAME "avx512"
#define AVX512 1
#define VL 16        // floats in a vector
#define NR_VECTORS 4 // vectors in a row of a microtile
#include "kernels_impl.h"

#include "target_end.h"
