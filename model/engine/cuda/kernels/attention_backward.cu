// The backward of fused attention. With P the probabilities, dP = dout·vᵀ and D the row sums of
// dout∘out, dS = P∘(dP − D), dq = dS·k, dk = dSᵀ·q, dv = Pᵀ·dout. One kernel takes queries and sums
// over keys, another takes keys and sums over queries, so that each sum has one owner and one
// order. Both compute the scores again.
#include "attention.cuh"

// AttentionQueries: dq, and the row sums D [nq,heads] for the second kernel.
struct AttentionQueries {
	Matrix dq, sums, dout, out, lse, q, k, v;
	AttentionSpec spec;
};

// attention_queries takes 64 queries a block. Dynamic shared memory holds them, their dout, a tile
// of keys and one of values, and for float32 the warps' dS.
template <class T, int D, int KEYS> static __device__ inline void attention_queries(const AttentionQueries &a) {
	const int ROWS = 64, THREADS = 128, PITCH = pitch<T>(D);
	DYNAMIC_SHARED(T, queries);
	T *douts = queries + ROWS * PITCH, *keys = douts + ROWS * PITCH, *values = keys + KEYS * PITCH;
	T *room = values + KEYS * PITCH;
	__shared__ float bias[ROWS + KEYS], sums[ROWS];

	Segment s = a.spec.segments[blockIdx.x / a.spec.tiles];
	int first = blockIdx.x % a.spec.tiles * ROWS;
	if (first >= s.nq) return;
	int exist = min(s.nq - first, ROWS), position = s.offset + first;
	int end = a.spec.causal ? min(s.nk, position + exist) : s.nk;
	int warp = threadIdx.x / 32, g = threadIdx.x % 32 / 4, t = threadIdx.x % 4, own = warp * 16;
	Matrix k = head_of(a.k), v = head_of(a.v), dout = head_of(a.dout), lse = head_of(a.lse);
	room += own * pitch<T>(KEYS);
	const float *near = bias + ROWS - 1 - own - g + 2 * t;

	load_tile<T, ROWS, D, THREADS>(queries, head_of(a.q), s.q + first, exist);
	load_tile<T, ROWS, D, THREADS>(douts, dout, s.q + first, exist);
	load_tile<T, KEYS, D, THREADS>(values, v, s.k, end);
	row_sums(sums, head_of(a.sums), dout, head_of(a.out), s.q + first, exist);
	float dq[1][D / 8][4] = {}, logs[2];
#pragma unroll
	for (int i = 0; i < 2; i++) {
		int row = own + g + i * 8;
		logs[i] = row < exist ? load(lse, s.q + first + row, 0) : ABSENT;
	}
	Base<T> base[2] = {logs[0], logs[1]};
	for (int at = 0; at < end; at += KEYS) {
		await_copies();
		__syncthreads(); // the values are there, and nobody reads the last keys any more
		load_tile<T, KEYS, D, THREADS>(keys, k, s.k + at, end - at);
		load_bias<ROWS + KEYS, THREADS>(bias, a.spec, blockIdx.y, at + 1 - ROWS - position);
		float dp[1][KEYS / 8][4] = {}, p[1][KEYS / 8][4];
		Left<T, D> left[1];
		left[0].load(douts + own * PITCH, PITCH);
		multiply_rows(dp, left, values, PITCH);
		await_copies();
		__syncthreads(); // the keys are there, and nobody reads the values any more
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
		ds[0].take(p[0], room);
		multiply(dq, ds, keys, PITCH);
	}
	__syncwarp();
	put_rows(queries + own * PITCH, PITCH, dq[0]);
	__syncwarp();
	store_rows<T, D>(head_of(a.dq), s.q + first + own, exist - own, queries + own * PITCH);
}

KERNEL(attention_queries_bf16_32, AttentionQueries, 128) { attention_queries<uint16_t, 32, 64>(a); }
KERNEL(attention_queries_bf16_64, AttentionQueries, 128) { attention_queries<uint16_t, 64, 64>(a); }
KERNEL(attention_queries_bf16_128, AttentionQueries, 128) { attention_queries<uint16_t, 128, 32>(a); }
KERNEL(attention_queries_f32_64, AttentionQueries, 128) { attention_queries<float, 64, 32>(a); }

// AttentionKeys: dk and dv.
struct AttentionKeys {
	Matrix dk, dv, sums, dout, lse, q, k, v;
	AttentionSpec spec;
};

// load_column begins to copy so many rows of m's first column, and writes `absent` behind them.
template <int N>
static __device__ inline void load_column(float *to, const Matrix &m, int first, int exist, float absent) {
	int i = threadIdx.x;
	if (i >= N) return;
	if (i < exist) copy4(to + i, (const float *)m.p + (size_t)(first + i) * m.ld);
	else to[i] = absent;
}

// attention_keys takes 64 keys a block. Dynamic shared memory holds them, their values, two tiles
// of queries, one of dout, and for float32 the warps' probabilities.
template <class T, int D, int QUERIES> static __device__ inline void attention_keys(const AttentionKeys &a) {
	const int ROWS = 64, THREADS = 128, PITCH = pitch<T>(D);
	DYNAMIC_SHARED(T, keys);
	T *values = keys + ROWS * PITCH, *queries = values + ROWS * PITCH, *douts = queries + 2 * QUERIES * PITCH;
	T *room = douts + QUERIES * PITCH;
	__shared__ __align__(8) float bias[ROWS + QUERIES], logs[QUERIES], sums[QUERIES];

	Segment s = a.spec.segments[blockIdx.x / a.spec.tiles];
	int first = blockIdx.x % a.spec.tiles * ROWS;
	if (first >= s.nk) return;
	int exist = min(s.nk - first, ROWS), warp = threadIdx.x / 32, g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
	int own = warp * 16;
	Matrix q = head_of(a.q), dout = head_of(a.dout), lse = head_of(a.lse), d = head_of(a.sums);
	room += own * pitch<T>(QUERIES);
	// Scores are turned here: a row is a key's.
	const float *near = bias + QUERIES - 1 + own + g - 2 * t;

	// The first queries that see one of the keys; skipping the others changes no sum.
	int at = a.spec.causal ? max(first - s.offset, 0) / QUERIES * QUERIES : 0, now = 0;
	auto load_queries = [&](int at, int to) {
		load_tile<T, QUERIES, D, THREADS>(queries + to * QUERIES * PITCH, q, s.q + at, s.nq - at);
		load_column<QUERIES>(logs, lse, s.q + at, s.nq - at, ABSENT);
		load_bias<ROWS + QUERIES, THREADS>(bias, a.spec, blockIdx.y, first - s.offset - at + 1 - QUERIES);
	};
	load_tile<T, ROWS, D, THREADS>(keys, head_of(a.k), s.k + first, exist);
	load_tile<T, ROWS, D, THREADS>(values, head_of(a.v), s.k + first, exist);
	load_queries(at, now);
	float dk[1][D / 8][4] = {}, dv[1][D / 8][4] = {};
	for (; at < s.nq; at += QUERIES, now ^= 1) {
		await_copies();
		__syncthreads(); // the queries are there, and nobody reads the last dout any more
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
		__syncthreads(); // dout is there, and nobody reads the biases and logs any more
		if (at + QUERIES < s.nq) load_queries(at + QUERIES, now ^ 1);
		Left<T, QUERIES> turned[1];
		turned[0].take(p[0], room);
		multiply(dv, turned, douts, PITCH);
		left[0].load(values + own * PITCH, PITCH);
		multiply_rows(dp, left, douts, PITCH);
#pragma unroll
		for (int n = 0; n < QUERIES / 8; n++)
#pragma unroll
			for (int i = 0; i < 4; i++) p[0][n][i] *= dp[0][n][i] - sums[n * 8 + t * 2 + i % 2];
		turned[0].take(p[0], room);
		multiply(dk, turned, tile, PITCH);
	}
	await_copies();
	__syncthreads(); // where no query sees the keys, they may still be on their way
	put_rows(keys + own * PITCH, PITCH, dk[0]);
	put_rows(values + own * PITCH, PITCH, dv[0]);
	__syncwarp();
	store_rows<T, D>(head_of(a.dk), s.k + first + own, exist - own, keys + own * PITCH);
	store_rows<T, D>(head_of(a.dv), s.k + first + own, exist - own, values + own * PITCH);
}

KERNEL(attention_keys_bf16_32, AttentionKeys, 128) { attention_keys<uint16_t, 32, 64>(a); }
KERNEL(attention_keys_bf16_64, AttentionKeys, 128, 3) { attention_keys<uint16_t, 64, 64>(a); }
KERNEL(attention_keys_bf16_128, AttentionKeys, 128) { attention_keys<uint16_t, 128, 32>(a); }
KERNEL(attention_keys_f32_64, AttentionKeys, 128) { attention_keys<float, 64, 32>(a); }
