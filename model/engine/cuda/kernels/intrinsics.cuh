// This header wraps PTX instructions and fills gaps in NVRTC.
#pragma once

using uint8_t = unsigned char;
using uint16_t = unsigned short;
using uint32_t = unsigned;
using uint64_t = unsigned long long;
using int32_t = int;
using int64_t = long long;

// The trailing arguments of KERNEL are passed to __launch_bounds__.
#define KERNEL(name, Args, ...) \
	extern "C" __global__ void __launch_bounds__(__VA_ARGS__) name(const __grid_constant__ Args a)

// DYNAMIC_SHARED declares a pointer to dynamic shared memory.
extern __shared__ __align__(16) unsigned char dynamic_shared[];
#define DYNAMIC_SHARED(type, name) type *name = (type *)dynamic_shared

// mma16816 adds a [16,16]·b [16,8] to d [16,8]. Lane 4g+t of the warp holds these fragments:
//
//	a[0], a[1]: columns 2t and 2t+1 of rows g and g+8; a[2], a[3]: likewise, columns 2t+8 and 2t+9
//	b[0], b[1]: column g of rows 2t and 2t+1, and of rows 2t+8 and 2t+9
//	d: columns 2t and 2t+1 of row g, then of row g+8
//
// Operands are bfloat16 pairs from pack_bf16, and accumulation is in float32.
static __device__ inline void mma16816(float *d, const uint32_t *a, const uint32_t *b) {
	asm volatile("mma.sync.aligned.m16n8k16.row.col.f32.bf16.bf16.f32 "
	             "{%0,%1,%2,%3},{%4,%5,%6,%7},{%8,%9},{%0,%1,%2,%3};"
	             : "+f"(d[0]), "+f"(d[1]), "+f"(d[2]), "+f"(d[3])
	             : "r"(a[0]), "r"(a[1]), "r"(a[2]), "r"(a[3]), "r"(b[0]), "r"(b[1]));
}

// load_matrices loads four 8×8 bfloat16 fragments for mma16816 from shared memory. Lane 8m+r
// supplies the 16-byte aligned address of row r of matrix m. Lane 4g+t receives elements 2t and
// 2t+1 of row g in r[m]. With load_transposed, it receives those of column g.
static __device__ inline void load_matrices(uint32_t *r, const void *row) {
	asm volatile("ldmatrix.sync.aligned.m8n8.x4.shared.b16 {%0,%1,%2,%3}, [%4];"
	             : "=r"(r[0]), "=r"(r[1]), "=r"(r[2]), "=r"(r[3])
	             : "r"((uint32_t)__cvta_generic_to_shared(row))
	             : "memory");
}
static __device__ inline void load_transposed(uint32_t *r, const void *row) {
	asm volatile("ldmatrix.sync.aligned.m8n8.x4.trans.shared.b16 {%0,%1,%2,%3}, [%4];"
	             : "=r"(r[0]), "=r"(r[1]), "=r"(r[2]), "=r"(r[3])
	             : "r"((uint32_t)__cvta_generic_to_shared(row))
	             : "memory");
}

// exp2_fast computes 2ˣ within 2 ULP, flushing results below 2⁻¹²⁶ to 0. Unlike math.cuh, its
// rounding is hardware-specific.
static __device__ inline float exp2_fast(float x) {
	float y;
	asm("ex2.approx.ftz.f32 %0, %1;" : "=f"(y) : "f"(x));
	return y;
}

#if __CUDA_ARCH__ >= 800

// BF16_KERNEL declares a kernel that needs bfloat16 tensor cores.
#define BF16_KERNEL KERNEL

// to_bf16 rounds to nearest, ties to even. NaN becomes 0x7fff.
static __device__ inline uint16_t to_bf16(float x) {
	uint16_t b;
	asm("cvt.rn.bf16.f32 %0, %1;" : "=h"(b) : "f"(x));
	return b;
}

// pack_bf16 packs two values, with the first in the low half.
static __device__ inline uint32_t pack_bf16(float first, float second) {
	uint32_t b;
	asm("cvt.rn.bf16x2.f32 %0, %1, %2;" : "=r"(b) : "f"(second), "f"(first));
	return b;
}

// copy16 starts an aligned 16-byte copy to shared memory, or a zero fill if !valid. copy4 copies 4
// bytes. The data is visible to the caller after await_copies, and to other threads after a
// subsequent barrier.
static __device__ inline void copy16(void *shared, const void *from, bool valid) {
	asm volatile("cp.async.cg.shared.global [%0], [%1], 16, %2;" ::"r"((uint32_t)__cvta_generic_to_shared(shared)),
	             "l"(from), "r"(valid ? 16 : 0)
	             : "memory");
}
static __device__ inline void copy4(void *shared, const void *from) {
	asm volatile("cp.async.ca.shared.global [%0], [%1], 4;" ::"r"((uint32_t)__cvta_generic_to_shared(shared)),
	             "l"(from)
	             : "memory");
}
static __device__ inline void await_copies() { asm volatile("cp.async.wait_all;" ::: "memory"); }

// max_or_nan returns the maximum and propagates NaN.
static __device__ inline float max_or_nan(float x, float y) {
	float m;
	asm("max.NaN.f32 %0, %1, %2;" : "=f"(m) : "f"(x), "f"(y));
	return m;
}

#else

// On sm_75, bfloat16 kernels are unused functions that the compiler drops, and copies are
// synchronous.
#define BF16_KERNEL(name, Args, ...) __device__ inline void name(const Args &a)

static __device__ inline uint16_t to_bf16(float x) {
	uint32_t u = __float_as_uint(x);
	return (u & 0x7fffffff) > 0x7f800000 ? 0x7fff : (u + 0x7fff + (u >> 16 & 1)) >> 16;
}

static __device__ inline uint32_t pack_bf16(float first, float second) {
	return to_bf16(first) | (uint32_t)to_bf16(second) << 16;
}

static __device__ inline float max_or_nan(float x, float y) { return x > y || x != x ? x : y; }

static __device__ inline void copy16(void *shared, const void *from, bool valid) {
	uint4 v = {0, 0, 0, 0};
	if (valid) v = *(const uint4 *)from;
	*(uint4 *)shared = v;
}
static __device__ inline void copy4(void *shared, const void *from) { *(float *)shared = *(const float *)from; }
static __device__ inline void await_copies() {}

#endif
