// Two ways to share a matrix among threads, in chunks of 8 neighbouring columns.
#pragma once

#include "common.cuh"

// EACH is a loop of n turns, a constant, written out: an array stays in registers only if all its
// indexes are known.
#define EACH(i, n) _Pragma("unroll") for (int i = 0; i < n; i++)

// Chunk is where a thread works that takes one chunk of a matrix. Kernels that treat elements alone
// run this way: many threads, whatever the shape.
struct Chunk {
	int row, col;
	bool exists;
};

static __device__ inline Chunk chunk_of(int rows, int cols) {
	uint32_t i = blockIdx.x * blockDim.x + threadIdx.x, each = (uint32_t)(cols + 7) / 8;
	uint32_t row = i / each;
	return {(int)row, (int)(i - row * each) * 8, row < (uint32_t)rows};
}

// Layout is what a kernel may know about a matrix when it is compiled. Where it knows, all loads of
// a thread are under way at once; where it does not, each ends before the next begins.
enum Layout {
	ANY,
	FLOATS, // float32 in whole chunks at multiples of 16 bytes
	HALVES, // the same in bfloat16
};

static __device__ inline Layout layout(const Matrix &m) {
	if (m.cols % 8 || m.ld % 8 || !aligned16(m.p)) return ANY;
	return m.bf16 ? HALVES : FLOATS;
}

// load8 for a matrix of layout L.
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

// Kernels that sum a row have a block for it, or for a part of it. Each thread holds HELD chunks in
// registers, so that memory is read once.
#define HELD 2

// held_col is the first column of a thread's i-th chunk.
static __device__ inline int held_col(int i) { return (i * blockDim.x + threadIdx.x) * 8; }

// block_sum returns to each thread the sum over the block: a tree in each warp, then the warps in
// order.
static __device__ inline float block_sum(float x) {
	__shared__ float warps[32];
	x = warp_sum(x);
	if (blockDim.x == 32) return x;
	if (threadIdx.x % 32 == 0) warps[threadIdx.x / 32] = x;
	__syncthreads();
	x = warps[0];
	for (int i = 1; i < blockDim.x / 32; i++) x += warps[i];
	__syncthreads(); // the next sum writes there
	return x;
}

// block_max returns to each thread the maximum over the block, ignoring NaN.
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
