// This header defines kernel arguments, matrices and warp reductions.
//
// NVRTC compiles the kernels to PTX, which the emulator runs and ptxas assembles. Only
// intrinsics.cuh contains inline PTX.
//
// A kernel takes one struct, named `a`, which the Go code mirrors field by field:
//
//	struct Scale { Matrix y; float by; };
//	KERNEL(scale, Scale, 128) { ... a.y ... threadIdx.x ... } // at most 128 threads per block
//
// With FMA contraction disabled and the functions of math.cuh, GPU and CPU results are bitwise
// identical. Call fmaf explicitly where fusion is intended.
#pragma once

#include "intrinsics.cuh"
#include "math.cuh"

// Matrix is row-major. Its elements are float32, or bfloat16 if bf16 is 1; ld counts elements.
struct Matrix {
	void *p;
	int rows, cols, ld, bf16;
};

// Segment locates one sequence of a ragged batch. Query i is row q+i and has position offset+i. Key
// j is row k+j and has position j.
struct Segment {
	int q, nq, k, nk, offset;
};

#define FULL_WARP 0xffffffffu

// columns returns a view of cols columns starting at `first`.
static __device__ inline Matrix columns(const Matrix &m, int first, int cols) {
	return {(char *)m.p + (int64_t)first * (m.bf16 ? 2 : 4), m.rows, cols, m.ld, m.bf16};
}

// head_of returns the columns of m that belong to head blockIdx.y of gridDim.y.
static __device__ inline Matrix head_of(const Matrix &m) {
	int d = m.cols / gridDim.y;
	return columns(m, blockIdx.y * d, d);
}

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

// load8 reads up to 8 consecutive elements and zeroes those beyond `count`. It uses 16-byte loads
// if p is aligned.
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

// store8 writes min(count, 8) consecutive elements.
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

// This overload reads up to `count` elements of a row, starting at col.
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

// This overload stops at the end of the row.
static __device__ inline void load8(float *v, const Matrix &m, int row, int col) {
	load8(v, m, row, col, m.cols - col);
}

static __device__ inline void store8(const Matrix &m, int row, int col, const float *v) {
	store8(m, row, col, v, m.cols - col);
}

// warp_sum is a butterfly reduction that gives every lane a bitwise identical sum.
static __device__ inline float warp_sum(float x) {
#pragma unroll
	for (int stride = 16; stride > 0; stride >>= 1) x += __shfl_xor_sync(FULL_WARP, x, stride);
	return x;
}

// warp_max returns the maximum over all lanes, ignoring NaN.
static __device__ inline float warp_max(float x) {
#pragma unroll
	for (int stride = 16; stride > 0; stride >>= 1) x = fmaxf(x, __shfl_xor_sync(FULL_WARP, x, stride));
	return x;
}
