// What all kernels share: their argument, matrices, and reductions over a warp.
//
// A kernel is written once for two compilers: NVRTC makes the images for cards, and a C++ compiler
// makes the emulated card of package emulated, which has language.h in front of each file. Only
// card.cuh knows a card's own instructions.
//
// A kernel takes one struct by value, which the Go side repeats field by field; inside, it is `a`:
//
//	struct Scale { Matrix y; float by; };
//	KERNEL(scale, Scale, 128) { ... a.y ... threadIdx.x ... } // at most 128 threads a block
//
// Without contraction of a·b + c, and with the functions of math.cuh, card and CPU compute the same
// bits. Write fmaf where one rounding is meant.
#pragma once

#ifdef __CUDACC__
#include "card.cuh"
#endif
#include "math.cuh"

// Matrix is row-major. Its elements are float32, or bfloat16 if bf16 is 1; ld counts elements.
struct Matrix {
	void *p;
	int rows, cols, ld, bf16;
};

// Segment is a part of an attention: its query row i is row q+i of its matrix and stands at position
// offset+i; key row j, at position j, is row k+j.
struct Segment {
	int q, nq, k, nk, offset;
};

#define FULL_WARP 0xffffffffu

// load returns one element.
static __device__ inline float load(const Matrix &m, int row, int col) {
	size_t i = (size_t)row * m.ld + col;
	return m.bf16 ? from_bf16(((const uint16_t *)m.p)[i]) : ((const float *)m.p)[i];
}

// store sets one element.
static __device__ inline void store(const Matrix &m, int row, int col, float v) {
	size_t i = (size_t)row * m.ld + col;
	if (m.bf16) ((uint16_t *)m.p)[i] = to_bf16(v);
	else ((float *)m.p)[i] = v;
}

static __device__ inline bool aligned16(const void *p) { return ((size_t)p & 15) == 0; }

// load8 reads 8 neighbours, of which `count` exist; the others are 0. It reads 16 bytes at a time
// where p allows.
static __device__ inline void load8(float *v, const float *p, int count) {
	if (count >= 8 && aligned16(p)) {
		float4 lo = ((const float4 *)p)[0], hi = ((const float4 *)p)[1];
		v[0] = lo.x, v[1] = lo.y, v[2] = lo.z, v[3] = lo.w;
		v[4] = hi.x, v[5] = hi.y, v[6] = hi.z, v[7] = hi.w;
		return;
	}
#pragma unroll
	for (int i = 0; i < 8; i++) v[i] = i < count ? p[i] : 0;
}

static __device__ inline void load8(float *v, const uint16_t *p, int count) {
	if (count >= 8 && aligned16(p)) {
		uint4 u = *(const uint4 *)p;
		v[0] = low_bf16(u.x), v[1] = high_bf16(u.x), v[2] = low_bf16(u.y), v[3] = high_bf16(u.y);
		v[4] = low_bf16(u.z), v[5] = high_bf16(u.z), v[6] = low_bf16(u.w), v[7] = high_bf16(u.w);
		return;
	}
#pragma unroll
	for (int i = 0; i < 8; i++) v[i] = i < count ? from_bf16(p[i]) : 0;
}

// store8 writes the first `count` of 8 neighbours, all of them if count is larger.
static __device__ inline void store8(float *p, const float *v, int count) {
	if (count >= 8 && aligned16(p)) {
		((float4 *)p)[0] = {v[0], v[1], v[2], v[3]};
		((float4 *)p)[1] = {v[4], v[5], v[6], v[7]};
		return;
	}
#pragma unroll
	for (int i = 0; i < 8; i++)
		if (i < count) p[i] = v[i];
}

static __device__ inline void store8(uint16_t *p, const float *v, int count) {
	if (count >= 8 && aligned16(p)) {
		*(uint4 *)p = {pack_bf16(v[0], v[1]), pack_bf16(v[2], v[3]), pack_bf16(v[4], v[5]), pack_bf16(v[6], v[7])};
		return;
	}
#pragma unroll
	for (int i = 0; i < 8; i++)
		if (i < count) p[i] = to_bf16(v[i]);
}

// The elements of a row from col on, of which `count` exist.
static __device__ inline void load8(float *v, const Matrix &m, int row, int col, int count) {
	size_t i = (size_t)row * m.ld + col;
	if (m.bf16) load8(v, (const uint16_t *)m.p + i, count);
	else load8(v, (const float *)m.p + i, count);
}

static __device__ inline void store8(const Matrix &m, int row, int col, const float *v, int count) {
	size_t i = (size_t)row * m.ld + col;
	if (m.bf16) store8((uint16_t *)m.p + i, v, count);
	else store8((float *)m.p + i, v, count);
}

// The same up to the end of the row.
static __device__ inline void load8(float *v, const Matrix &m, int row, int col) {
	load8(v, m, row, col, m.cols - col);
}

static __device__ inline void store8(const Matrix &m, int row, int col, const float *v) {
	store8(m, row, col, v, m.cols - col);
}

// warp_sum returns to each lane the sum over all 32, added in a fixed tree: neighbours 16 apart
// first, then 8, 4, 2 and 1. All lanes get the same bits.
static __device__ inline float warp_sum(float x) {
#pragma unroll
	for (int apart = 16; apart > 0; apart >>= 1) x += __shfl_xor_sync(FULL_WARP, x, apart);
	return x;
}

// warp_max returns the maximum over all lanes, ignoring NaN.
static __device__ inline float warp_max(float x) {
#pragma unroll
	for (int apart = 16; apart > 0; apart >>= 1) x = fmaxf(x, __shfl_xor_sync(FULL_WARP, x, apart));
	return x;
}
