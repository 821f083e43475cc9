//go:build cgo && unix && (amd64 || arm64)

// These kernels use the four-float vectors that every arm64 and x86-64 CPU supports.

#include "kernels.h"

#include <math.h>
#include <string.h>

#if defined(__aarch64__)
#include <arm_neon.h>
#define NAME "neon"
#define NEON 1
#define NR_VECTORS 4 // vectors in a row of a microtile
#else
#include <emmintrin.h>
#define NAME "sse2"
#define FUSED 0      // These CPUs lack fused multiply-add, and emulating it is slow.
#define NR_VECTORS 2 // vectors in a row of a microtile
#endif

#define TABLE dpt_kernels_baseline
#define VL 4
#include "kernels_impl.h"
