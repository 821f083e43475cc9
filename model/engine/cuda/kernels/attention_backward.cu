// This file implements the backward pass of fused attention. With probabilities P, dP = dout·vᵀ and
// D the row sums of dout∘out, the gradients are dS = P∘(dP − D), dq = dS·k, dk = dSᵀ·q and dv =
// Pᵀ·dout. One kernel reduces over keys and another over queries, which avoids atomics. Both
// recompute the scores.
#include "attention.cuh"

// AttentionQueries has the outputs dq and sums, which is D [nq,heads] for attention_keys.
struct AttentionQueries {
	Matrix dq, sums, dout, out, lse, q, k, v;
	AttentionSpec spec;
};

// attention_queries processes 64 queries per block. Dynamic shared memory holds the queries, their
// dout, a key tile, a value tile and, in float32, dS.
template <class T, int D, int KEYS> static __device__ inline void attention_queries(const AttentionQueries &a) {
	const int ROWS = 64, THREADS = 128, PITCH = pitch<T>(D);
	DYNAMIC_SHARED(T, queries);
	T *douts = queries + ROWS * PITCH, *keys = douts + ROWS * PITCH, *values = keys + KEYS * PITCH;
	T *scratch = values + KEYS * PITCH;
	__shared__ float bias[ROWS + KEYS], sums[ROWS];

	Segment s = a.spec.segments[blockIdx.x / a.spec.tiles];
	int first = blockIdx.x % a.spec.tiles * ROWS;
	if (first >= s.nq) return;
	int valid = min(s.nq - first, ROWS), position = s.offset + first;
	int end = a.spec.causal ? min(s.nk, position + valid) : s.nk;
	int warp = threadIdx.x / 32, g = threadIdx.x % 32 / 4, t = threadIdx.x % 4, own = warp * 16;
	Matrix k = key_head(a.k, a.spec.heads, blockIdx.y), v = key_head(a.v, a.spec.heads, blockIdx.y);
	Matrix dout = head_of(a.dout), lse = head_of(a.lse);
	scratch += own * pitch<T>(KEYS);
	const float *near = bias + ROWS - 1 - own - g + 2 * t;

	load_tile<T, ROWS, D, THREADS>(queries, head_of(a.q), s.q + first, valid);
	load_tile<T, ROWS, D, THREADS>(douts, dout, s.q + first, valid);
	load_tile<T, KEYS, D, THREADS>(values, v, s.k, end);
	row_sums(sums, head_of(a.sums), dout, head_of(a.out), s.q + first, valid);
	float dq[1][D / 8][4] = {}, logs[2];
#pragma unroll
	for (int i = 0; i < 2; i++) {
		int row = own + g + i * 8;
		logs[i] = row < valid ? load(lse, s.q + first + row, 0) : ABSENT;
	}
	Base<T> base[2] = {logs[0], logs[1]};
	for (int at = 0; at < end; at += KEYS) {
		await_copies();
		__syncthreads(); // The values have arrived, and the previous keys are no longer in use.
		load_tile<T, KEYS, D, THREADS>(keys, k, s.k + at, end - at);
		load_bias<ROWS + KEYS, THREADS>(bias, a.spec, blockIdx.y, at + 1 - ROWS - position);
		float dp[1][KEYS / 8][4] = {}, p[1][KEYS / 8][4];
		Left<T, D> left[1];
		left[0].load(douts + own * PITCH, PITCH);
		multiply_rows(dp, left, values, PITCH);
		await_copies();
		__syncthreads(); // The keys have arrived, and the values are no longer in use.
		if (at + KEYS < end) load_tile<T, KEYS, D, THREADS>(values, v, s.k + at + KEYS, end - at - KEYS);
#pragma unroll
		for (int n = 0; n < KEYS / 8; n++)
#pragma unroll
			for (int i = 0; i < 4; i++) p[0][n][i] = near[n * 8 + i % 2 - i / 2 * 8];
		left[0].load(queries + own * PITCH, PITCH);
		multiply_rows(p, left, keys, PITCH);
		float sum[2] = {sums[own + g], sums[own + g + 8]};
		bool whole = at + KEYS <= end;
#pragma unroll
		for (int n = 0; n < KEYS / 8; n++)
#pragma unroll
			for (int i = 0; i < 4; i++) {
				float x = base[i / 2].exp(p[0][n][i]) * (dp[0][n][i] - sum[i / 2]);
				p[0][n][i] = whole || at + n * 8 + t * 2 + i % 2 < end ? x : 0;
			}
		Left<T, KEYS> ds[1];
		ds[0].take(p[0], scratch);
		multiply(dq, ds, keys, PITCH);
	}
	__syncwarp();
	put_rows(queries + own * PITCH, PITCH, dq[0]);
	__syncwarp();
	store_rows<T, D>(head_of(a.dq), s.q + first + own, valid - own, queries + own * PITCH);
}

BF16_KERNEL(attention_queries_bf16_32, AttentionQueries, 128) { attention_queries<uint16_t, 32, 64>(a); }
BF16_KERNEL(attention_queries_bf16_64, AttentionQueries, 128) { attention_queries<uint16_t, 64, 64>(a); }
BF16_KERNEL(attention_queries_bf16_128, AttentionQueries, 128) { attention_queries<uint16_t, 128, 32>(a); }
KERNEL(attention_queries_f32_64, AttentionQueries, 128) { attention_queries<float, 64, 32>(a); }

// AttentionKeys has the outputs dk and dv; see key_gradient.
struct AttentionKeys {
	Matrix dk, dv, sums, dout, lse, q, k, v;
	AttentionSpec spec;
};

// load_column starts copying the first column of m, padding with `absent`.
template <int N>
static __device__ inline void load_column(float *to, const Matrix &m, int first, int valid, float absent) {
	int i = threadIdx.x;
	if (i >= N) return;
	if (i < valid) copy4(to + i, (const float *)m.p + (size_t)(first + i) * m.ld);
	else to[i] = absent;
}

// attention_keys processes 64 keys per block. Dynamic shared memory holds the keys, their values,
// two query tiles, a dout tile and, in float32, the probabilities.
template <class T, int D, int QUERIES> static __device__ inline void attention_keys(const AttentionKeys &a) {
	const int ROWS = 64, THREADS = 128, PITCH = pitch<T>(D);
	DYNAMIC_SHARED(T, keys);
	T *values = keys + ROWS * PITCH, *queries = values + ROWS * PITCH, *douts = queries + 2 * QUERIES * PITCH;
	T *scratch = douts + QUERIES * PITCH;
	__shared__ __align__(8) float bias[ROWS + QUERIES], logs[QUERIES], sums[QUERIES];

	Segment s = a.spec.segments[blockIdx.x / a.spec.tiles];
	int first = blockIdx.x % a.spec.tiles * ROWS;
	if (first >= s.nk) return;
	int valid = min(s.nk - first, ROWS), warp = threadIdx.x / 32, g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
	int own = warp * 16;
	Matrix q = head_of(a.q), dout = head_of(a.dout), lse = head_of(a.lse), d = head_of(a.sums);
	scratch += own * pitch<T>(QUERIES);
	// Scores are transposed here, with one row per key.
	const float *near = bias + QUERIES - 1 + own + g - 2 * t;

	// Skip the query tiles that are fully masked.
	int at = a.spec.causal ? max(first - s.offset, 0) / QUERIES * QUERIES : 0, now = 0;
	auto load_queries = [&](int at, int to) {
		load_tile<T, QUERIES, D, THREADS>(queries + to * QUERIES * PITCH, q, s.q + at, s.nq - at);
		load_column<QUERIES>(logs, lse, s.q + at, s.nq - at, ABSENT);
		load_bias<ROWS + QUERIES, THREADS>(bias, a.spec, blockIdx.y, first - s.offset - at + 1 - QUERIES);
	};
	load_tile<T, ROWS, D, THREADS>(keys, key_head(a.k, a.spec.heads, blockIdx.y), s.k + first, valid);
	load_tile<T, ROWS, D, THREADS>(values, key_head(a.v, a.spec.heads, blockIdx.y), s.k + first, valid);
	load_queries(at, now);
	float dk[1][D / 8][4] = {}, dv[1][D / 8][4] = {};
	for (; at < s.nq; at += QUERIES, now ^= 1) {
		await_copies();
		__syncthreads(); // The queries have arrived, and the previous dout is no longer in use.
		load_tile<T, QUERIES, D, THREADS>(douts, dout, s.q + at, s.nq - at);
		load_column<QUERIES>(sums, d, s.q + at, s.nq - at, 0);
		const T *tile = queries + now * QUERIES * PITCH;
		float p[1][QUERIES / 8][4], dp[1][QUERIES / 8][4] = {};
#pragma unroll
		for (int n = 0; n < QUERIES / 8; n++)
#pragma unroll
			for (int i = 0; i < 4; i++) p[0][n][i] = near[i / 2 * 8 - n * 8 - i % 2];
		Left<T, D> left[1];
		left[0].load(keys + own * PITCH, PITCH);
		multiply_rows(p, left, tile, PITCH);
#pragma unroll
		for (int n = 0; n < QUERIES / 8; n++)
#pragma unroll
			for (int j = 0; j < 2; j++) {
				Base<T> base(logs[n * 8 + t * 2 + j]);
				p[0][n][j] = base.exp(p[0][n][j]);
				p[0][n][j + 2] = base.exp(p[0][n][j + 2]);
			}
		await_copies();
		__syncthreads(); // dout has arrived, and the biases and log-sum-exps are no longer in use.
		if (at + QUERIES < s.nq) load_queries(at + QUERIES, now ^ 1);
		Left<T, QUERIES> transposed[1];
		transposed[0].take(p[0], scratch);
		multiply(dv, transposed, douts, PITCH);
		left[0].load(values + own * PITCH, PITCH);
		multiply_rows(dp, left, douts, PITCH);
#pragma unroll
		for (int n = 0; n < QUERIES / 8; n++)
#pragma unroll
			for (int i = 0; i < 4; i++) p[0][n][i] *= dp[0][n][i] - sums[n * 8 + t * 2 + i % 2];
		transposed[0].take(p[0], scratch);
		multiply(dk, transposed, tile, PITCH);
	}
	await_copies();
	__syncthreads(); // If the keys were fully masked, their copy may still be pending.
	put_rows(keys + own * PITCH, PITCH, dk[0]);
	put_rows(values + own * PITCH, PITCH, dv[0]);
	__syncwarp();
	int row = s.k + first + own;
	store_rows<T, D>(key_gradient(a.dk, a.spec.heads, blockIdx.y), row, valid - own, keys + own * PITCH);
	store_rows<T, D>(key_gradient(a.dv, a.spec.heads, blockIdx.y), row, valid - own, values + own * PITCH);
}

BF16_KERNEL(attention_keys_bf16_32, AttentionKeys, 128) { attention_keys<uint16_t, 32, 64>(a); }
BF16_KERNEL(attention_keys_bf16_64, AttentionKeys, 128, 3) { attention_keys<uint16_t, 64, 64>(a); }
BF16_KERNEL(attention_keys_bf16_128, AttentionKeys, 128) { attention_keys<uint16_t, 128, 32>(a); }
KERNEL(attention_keys_f32_64, AttentionKeys, 128) { attention_keys<float, 64, 16>(a); }
