// This header distributes a matrix over threads in chunks of 8 consecutive columns.
#pragma once

#include "common.cuh"

// EACH is a fully unrolled loop. Arrays stay in registers only if all indexes are constant.
#define EACH(i, n) _Pragma("unroll") for (int i = 0; i < n; i++)

// Chunk is the position of a thread's chunk in an elementwise kernel.
struct Chunk {
	int row, col;
	bool exists;
};

static __device__ inline Chunk chunk_of(int rows, int cols) {
	uint32_t i = blockIdx.x * blockDim.x + threadIdx.x, each = (uint32_t)(cols + 7) / 8;
	uint32_t row = i / each;
	return {(int)row, (int)(i - row * each) * 8, row < (uint32_t)rows};
}

// Layout is compile-time knowledge about a matrix. A known layout lets a thread's loads overlap.
enum Layout {
	ANY,
	FLOATS, // float32 in full, 16-byte aligned chunks
	HALVES, // bfloat16 in full, 16-byte aligned chunks
};

static __device__ inline Layout layout(const Matrix &m) {
	if (m.cols % 8 || m.ld % 8 || !aligned16(m.p)) return ANY;
	return m.bf16 ? HALVES : FLOATS;
}

// This overload of load8 requires a matrix with layout L.
template <Layout L> static __device__ inline void load8(float *x, const Matrix &m, int row, int col) {
	if (L == ANY) {
		load8(x, m, row, col);
		return;
	}
	uint4 u = {0, 0, 0, 0}, v = {0, 0, 0, 0};
	if (col < m.cols) {
		const uint4 *p = (const uint4 *)((const uint8_t *)m.p + ((size_t)row * m.ld + col) * (L == FLOATS ? 4 : 2));
		u = p[0];
		if (L == FLOATS) v = p[1];
	}
	uint32_t words[8] = {u.x, u.y, u.z, u.w, v.x, v.y, v.z, v.w};
	EACH(j, 8)
		x[j] = L == FLOATS ? __uint_as_float(words[j]) : j % 2 ? high_bf16(words[j / 2]) : low_bf16(words[j / 2]);
}

// Row reductions use one block per row or slice of a row. Each thread keeps HELD chunks in
// registers, so global memory is read once.
#define HELD 2

// held_col is the first column of a thread's i-th chunk.
static __device__ inline int held_col(int i) { return (i * blockDim.x + threadIdx.x) * 8; }

// block_sum is a block-wide all-reduce. It sums within each warp, and then over the warps in order.
static __device__ inline float block_sum(float x) {
	__shared__ float warps[32];
	x = warp_sum(x);
	if (blockDim.x == 32) return x;
	if (threadIdx.x % 32 == 0) warps[threadIdx.x / 32] = x;
	__syncthreads();
	x = warps[0];
	for (int i = 1; i < blockDim.x / 32; i++) x += warps[i];
	__syncthreads(); // The next reduction reuses the buffer.
	return x;
}

// block_max returns the block-wide maximum to every thread, ignoring NaN.
static __device__ inline float block_max(float x) {
	__shared__ float warps[32];
	x = warp_max(x);
	if (blockDim.x == 32) return x;
	if (threadIdx.x % 32 == 0) warps[threadIdx.x / 32] = x;
	__syncthreads();
	x = warps[0];
	for (int i = 1; i < blockDim.x / 32; i++) x = fmaxf(x, warps[i]);
	__syncthreads();
	return x;
}
