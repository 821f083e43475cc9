// What the kernels of attention share: the spec, the bias by distance, and the exponential.
#pragma once
#include "tile.cuh"

// AttentionSpec describes an attention: head h has lo..hi of the bias from h·(hi−lo+1) on; without
// bias the pointer is null. A block takes one of `tiles` parts of a segment: part blockIdx.x %
// tiles of segment blockIdx.x / tiles, for head blockIdx.y.
struct AttentionSpec {
	const Segment *segments;
	const float *bias;
	int lo, hi, causal, tiles;
};

// MASKED is the score of a key that is not seen. Unlike −∞ it has differences.
#define MASKED (-1e30f)

// head_of is the part of m that belongs to this block's head.
static __device__ inline Matrix head_of(const Matrix &m) {
	int d = m.cols / gridDim.y;
	return columns(m, blockIdx.y * d, d);
}

// load_bias begins to copy a head's biases of N distances from `first` on, with MASKED where a
// causal attention does not look.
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

// Base is what a row's scores are taken relative to: its maximum or the log of its sum. Its two
// forms differ in the exponential. That for bfloat16 operands is the card's own: with a polynomial
// it would take more instructions than all else that happens to a score, tensor cores aside.
template <class T> struct Base;

template <> struct Base<float> {
	float x;
	__device__ Base(float x) : x(x) {}
	__device__ float exp(float score) const { return exp32(score - x); }
	static __device__ float shrink(float from, float to) { return exp32(from - to); }
};

template <> struct Base<uint16_t> {
	float x;
	__device__ Base(float x) : x(x * LOG2E) {}
	__device__ float exp(float score) const { return exp2_fast(fmaf(score, LOG2E, -x)); }
	// shrink is exactly 1 for equal ones.
	static __device__ float shrink(float from, float to) { return exp2_fast((from - to) * LOG2E); }
};

// ABSENT is the log of a sum that makes all probabilities 0: that of rows that do not exist.
#define ABSENT 1e30f

// row_sums writes the sums over dout∘out in each row to shared memory, and to `sums` if there is
// one. Two threads take a row; those that do not exist have 0.
static __device__ inline void row_sums(
    float *to, const Matrix &sums, const Matrix &dout, const Matrix &out, int first, int exist) {
	int row = threadIdx.x / 2;
	float sum = 0;
	if (row < exist)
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
	if (row < exist && sums.p) store(sums, first + row, 0, sum);
}
