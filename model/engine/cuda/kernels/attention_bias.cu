// The bias gradient is dS (see attention_backward.cu) summed by relative position. Each block
// reduces 64 queries of one head, and a second kernel sums the blocks in order.
#include "attention.cuh"

// Block (x, head) writes hi−lo+1 partial sums to row x·heads + head of parts.
struct AttentionBias {
	Matrix parts, q, k, dout, out, v, lse;
	AttentionSpec spec;
};

template <class T> static __device__ inline void attention_bias(const AttentionBias &a) {
	DYNAMIC_SHARED(T, shared);
	float *ds = (float *)shared; // [64,65]; reuses the matmul tiles
	__shared__ float bias[128], sums[64], diagonal[128];
	Segment s = a.spec.segments[blockIdx.x / a.spec.tiles];
	int first = blockIdx.x % a.spec.tiles * 64, row = s.q + first, valid = s.nq - first, span = a.parts.cols;
	if (valid <= 0) return;
	int own = threadIdx.x / 32 * 16, g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
	Matrix q = head_of(a.q), k = head_of(a.k), dout = head_of(a.dout), out = head_of(a.out), v = head_of(a.v);
	Matrix lse = head_of(a.lse);
	float *part = (float *)a.parts.p + ((int64_t)blockIdx.x * gridDim.y + blockIdx.y) * span;
	for (int i = threadIdx.x; i < span; i += 128) part[i] = 0;
	row_sums(sums, {}, dout, out, row, valid);

	for (int at = 0; at < s.nk; at += 64) {
		int nearest = at - 63 - s.offset - first; // smallest relative position in this tile
		load_bias<128, 128>(bias, a.spec, blockIdx.y, nearest);
		await_copies();
		__syncthreads();
		float p[1][8][4], dp[1][8][4] = {};
#pragma unroll
		for (int n = 0; n < 8; n++)
#pragma unroll
			for (int i = 0; i < 4; i++) {
				int col = n * 8 + t * 2 + i % 2;
				p[0][n][i] = at + col < s.nk ? bias[63 - own - g - i / 2 * 8 + col] : MASKED;
			}
		add_tile<T>(p, shared, {q, row, valid}, {k, s.k + at, s.nk - at});
		__syncthreads();
		add_tile<T>(dp, shared, {dout, row, valid}, {v, s.k + at, s.nk - at});
		__syncthreads();
#pragma unroll
		for (int i = 0; i < 4; i++) {
			int r = own + g + i / 2 * 8;
			float log = r < valid ? load(lse, row + r, 0) : ABSENT;
#pragma unroll
			for (int n = 0; n < 8; n++)
				ds[r * 65 + n * 8 + t * 2 + i % 2] = exp32(p[0][n][i] - log) * (dp[0][n][i] - sums[r]);
		}
		__syncthreads();
		// Diagonal i holds the pairs at relative position nearest+i.
		int i = threadIdx.x;
		float sum = 0;
		for (int r = max(63 - i, 0); r < min(127 - i, 64); r++) sum += ds[r * 65 + r + i - 63];
		diagonal[i] = sum;
		__syncthreads();
		int low = max(min(nearest, a.spec.hi), a.spec.lo), high = max(min(nearest + 126, a.spec.hi), a.spec.lo);
		if (low + i <= high) {
			// The first and last entries also collect the clamped distances.
			int distance = low + i, from = distance == a.spec.lo ? 0 : max(distance - nearest, 0);
			int to = distance == a.spec.hi ? 126 : min(distance - nearest, 126);
			for (sum = 0; from <= to; from++) sum += diagonal[from];
			part[distance - a.spec.lo] += sum;
		}
		__syncthreads();
	}
}

BF16_KERNEL(attention_bias_bf16, AttentionBias, 128) { attention_bias<uint16_t>(a); }
KERNEL(attention_bias_f32, AttentionBias, 128) { attention_bias<float>(a); }

// attention_bias_sum adds each head's partial sums to dbias, in block order.
struct AttentionBiasSum {
	Matrix dbias, parts;
	const Segment *segments;
	int count, tiles;
};

KERNEL(attention_bias_sum, AttentionBiasSum, 128) {
	int i = blockIdx.x * 128 + threadIdx.x, heads = gridDim.y;
	if (i >= a.dbias.cols) return;
	float sum = 0;
	for (int n = 0; n < a.count; n++)
		for (int tile = 0; tile * 64 < a.segments[n].nq; tile++)
			sum += load(a.parts, (n * a.tiles + tile) * heads + blockIdx.y, i);
	store(a.dbias, blockIdx.y, i, load(a.dbias, blockIdx.y, i) + sum);
}
