// A card's own instructions, and what NVRTC lacks. The emulated card has the same in language.h.
#pragma once

using uint8_t = unsigned char;
using uint16_t = unsigned short;
using uint32_t = unsigned;
using uint64_t = unsigned long long;
using int32_t = int;
using int64_t = long long;

// KERNEL's last arguments are the most threads of a block and, where registers need a limit, how
// many blocks a multiprocessor shall hold.
#define KERNEL(name, Args, ...) \
	extern "C" __global__ void __launch_bounds__(__VA_ARGS__) name(const __grid_constant__ Args a)

// DYNAMIC_SHARED declares a pointer to the shared memory whose size the launch names.
extern __shared__ __align__(16) unsigned char dynamic_shared[];
#define DYNAMIC_SHARED(type, name) type *name = (type *)dynamic_shared

// to_bf16 rounds to the nearest bfloat16, to even ones between two; NaN becomes 0x7fff.
static __device__ inline uint16_t to_bf16(float x) {
	uint16_t b;
	asm("cvt.rn.bf16.f32 %0, %1;" : "=h"(b) : "f"(x));
	return b;
}

// pack_bf16 holds two neighbours, the first in the low half.
static __device__ inline uint32_t pack_bf16(float first, float second) {
	uint32_t b;
	asm("cvt.rn.bf16x2.f32 %0, %1, %2;" : "=r"(b) : "f"(second), "f"(first));
	return b;
}

// mma16816 adds a [16,16]·b [16,8] to d [16,8], all three spread over a warp. Lane 4g+t holds
//
//	a[0], a[1]: columns 2t and 2t+1 of rows g and g+8; a[2], a[3]: the same of columns 2t+8 and 2t+9
//	b[0], b[1]: column g of rows 2t and 2t+1, and of rows 2t+8 and 2t+9
//	d: columns 2t and 2t+1 of row g, then of row g+8
//
// with bfloat16 in pairs as pack_bf16 makes them, and sums in float32.
static __device__ inline void mma16816(float *d, const uint32_t *a, const uint32_t *b) {
	asm volatile("mma.sync.aligned.m16n8k16.row.col.f32.bf16.bf16.f32 "
	             "{%0,%1,%2,%3},{%4,%5,%6,%7},{%8,%9},{%0,%1,%2,%3};"
	             : "+f"(d[0]), "+f"(d[1]), "+f"(d[2]), "+f"(d[3])
	             : "r"(a[0]), "r"(a[1]), "r"(a[2]), "r"(a[3]), "r"(b[0]), "r"(b[1]));
}

// load_matrices gives a warp four 8×8 matrices of bfloat16 in shared memory, as mma16816 wants
// them. Lane 8m+r names row r of matrix m, of 16 bytes at a multiple of 16; lane 4g+t gets in r[m]
// elements 2t and 2t+1 of row g. load_turned gives the transposes: of column g.
static __device__ inline void load_matrices(uint32_t *r, const void *row) {
	asm volatile("ldmatrix.sync.aligned.m8n8.x4.shared.b16 {%0,%1,%2,%3}, [%4];"
	             : "=r"(r[0]), "=r"(r[1]), "=r"(r[2]), "=r"(r[3])
	             : "r"((uint32_t)__cvta_generic_to_shared(row))
	             : "memory");
}
static __device__ inline void load_turned(uint32_t *r, const void *row) {
	asm volatile("ldmatrix.sync.aligned.m8n8.x4.trans.shared.b16 {%0,%1,%2,%3}, [%4];"
	             : "=r"(r[0]), "=r"(r[1]), "=r"(r[2]), "=r"(r[3])
	             : "r"((uint32_t)__cvta_generic_to_shared(row))
	             : "memory");
}

// copy16 starts to copy 16 bytes to shared memory, or to set them to 0 if they do not exist. Both
// addresses are multiples of 16. copy4 copies 4 bytes. They are there when the thread that copies
// has called await_copies, and for others behind a barrier after that.
static __device__ inline void copy16(void *shared, const void *from, bool exist) {
	asm volatile("cp.async.cg.shared.global [%0], [%1], 16, %2;" ::"r"((uint32_t)__cvta_generic_to_shared(shared)),
	             "l"(from), "r"(exist ? 16 : 0)
	             : "memory");
}
static __device__ inline void copy4(void *shared, const void *from) {
	asm volatile("cp.async.ca.shared.global [%0], [%1], 4;" ::"r"((uint32_t)__cvta_generic_to_shared(shared)),
	             "l"(from)
	             : "memory");
}
static __device__ inline void await_copies() { asm volatile("cp.async.wait_all;" ::: "memory"); }

// exp2_fast is 2ˣ within 2 units in the last place: 1 for 0, and 0 for results below 2⁻¹²⁶. Its bits
// are the card's, unlike those of the functions in math.cuh.
static __device__ inline float exp2_fast(float x) {
	float y;
	asm("ex2.approx.ftz.f32 %0, %1;" : "=f"(y) : "f"(x));
	return y;
}

// max_or_nan is the larger one, and NaN if either is.
static __device__ inline float max_or_nan(float x, float y) {
	float m;
	asm("max.NaN.f32 %0, %1, %2;" : "=f"(m) : "f"(x), "f"(y));
	return m;
}
