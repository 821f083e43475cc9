//go:build cgo && unix

#include "kernels.h"

#include <immintrin.h>
#include <math.h>
#include <string.h>

#define TARGET "avx2,fma"
#include "target_begin.h"

#define TABLE dpt_kernels_avx2
#define NAME "avx2"
#define AVX2 1
#define VL 8         // floats in a vector
#define NR_VECTORS 2 // vectors in a row of a microtile
#include "kernels_impl.h"

#include "target_end.h"
