//go:build generic16 && cgo && unix

// These kernels run the 16-lane code as generic vectors, so that it can be tested without AVX-512.

#include "kernels.h"

#include <immintrin.h>
#include <math.h>
#include <string.h>

#define TARGET "avx2,fma"
#include "target_begin.h"

#define TABLE dpt_kernels_generic16
#define NAME "generic16"
#define VL 16
#define NR_VECTORS 4                                    // vectors in a row of a microtile
#define INLINE static __attribute__((noinline, unused)) // Only the compile time matters here.
#define UNROLL
#include "kernels_impl.h"

#include "target_end.h"
