// This header holds the definitions shared by the attention kernels.
#pragma once
#include "tile.cuh"

// Heads describes the heads of an attention call.
struct Heads {
	int dim;   // columns per head
	int group; // query heads per key head
	int first; // the head of blockIdx.z = 0 in shared.cu
};

// AttentionSpec describes an attention call. bias is [heads, hi−lo+1] or null. Each segment is
// split into `tiles` tiles, and a block processes tile blockIdx.x % tiles of segment blockIdx.x /
// tiles for head blockIdx.y.
struct AttentionSpec {
	const Segment *segments;
	const float *bias;
	int lo, hi, causal, tiles;
	Heads heads;
};

// MASKED is the score of a masked key. It is finite so that subtraction does not produce NaN.
#define MASKED (-1e30f)

// query_head returns the columns of a head in m, which has the shape of the queries.
static __device__ inline Matrix query_head(const Matrix &m, const Heads &heads, int head) {
	return columns(m, head * heads.dim, heads.dim);
}

// key_head returns the columns of the keys or values m that a query head attends to.
static __device__ inline Matrix key_head(const Matrix &m, const Heads &heads, int head) {
	return query_head(m, heads, head / heads.group);
}

// stacked returns matrix i of a stack of matrices, given the first.
static __device__ inline Matrix stacked(const Matrix &first, int i) {
	int64_t bytes = (int64_t)first.rows * first.ld * (first.bf16 ? 2 : 4);
	return {(char *)first.p + i * bytes, first.rows, first.cols, first.ld, first.bf16};
}

// key_gradient returns the destination of a query head's term of dk or dv. Each member of a group
// has its own matrix in the stack that starts with m.
static __device__ inline Matrix key_gradient(const Matrix &m, const Heads &heads, int head) {
	return key_head(stacked(m, head % heads.group), heads, head);
}

// load_bias starts copying a head's biases for N distances from `first`, with the causal mask
// applied.
template <int N, int THREADS>
static __device__ inline void load_bias(float *to, const AttentionSpec &a, int head, int first) {
	const float *bias = a.bias + (int64_t)head * (a.hi - a.lo + 1) - a.lo;
#pragma unroll
	for (int i = threadIdx.x; i < N; i += THREADS) {
		int distance = first + i;
		if (a.causal && distance > 0) to[i] = MASKED;
		else if (!a.bias) to[i] = 0;
		else copy4(to + i, bias + max(min(distance, a.hi), a.lo));
	}
}

#define LOG2E 1.44269504f

// Base is the value subtracted from a row's scores: its maximum or log-sum-exp. The bfloat16
// variant uses the hardware exponential, because a polynomial would dominate the per-score cost.
template <class T> struct Base;

template <> struct Base<float> {
	float x;
	__device__ Base(float x) : x(x) {}
	__device__ float exp(float score) const { return exp32(score - x); }
	static __device__ float rescale(float from, float to) { return exp32(from - to); }
};

template <> struct Base<uint16_t> {
	float x;
	__device__ Base(float x) : x(x * LOG2E) {}
	__device__ float exp(float score) const { return exp2_fast(fmaf(score, LOG2E, -x)); }
	// rescale returns exactly 1 if its arguments are equal.
	static __device__ float rescale(float from, float to) { return exp2_fast((from - to) * LOG2E); }
};

// ABSENT is the log-sum-exp of padding rows. It makes all their probabilities 0.
#define ABSENT 1e30f

// row_sums writes the row sums of dout∘out to shared memory and, optionally, to `sums`. It uses two
// threads per row. Padding rows get 0.
static __device__ inline void row_sums(
    float *to, const Matrix &sums, const Matrix &dout, const Matrix &out, int first, int valid) {
	int row = threadIdx.x / 2;
	float sum = 0;
	if (row < valid)
		for (int col = threadIdx.x % 2 * 8; col < out.cols; col += 16) {
			float x[8], y[8];
			load8(x, dout, first + row, col);
			load8(y, out, first + row, col);
#pragma unroll
			for (int i = 0; i < 8; i++) sum = fmaf(x[i], y[i], sum);
		}
	sum += __shfl_xor_sync(FULL_WARP, sum, 1);
	if (threadIdx.x % 2) return;
	to[row] = sum;
	if (row < valid && sums.p) store(sums, first + row, 0, sum);
}
