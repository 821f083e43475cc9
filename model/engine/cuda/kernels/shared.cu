// Attention of any width, by way of scores in memory: the shared attention of a few queries as wide
// as the model, and heads that are too wide for the fused kernels.
//
// Query row i has row i of scores, probabilities and their gradients; the keys of its segment are
// columns from 0 on, and zeros fill the last tile of 64. Blocks are 4 warps with a tile [64,64] of
// the result: part blockIdx.x % tiles of the rows of segment blockIdx.x / tiles, part blockIdx.y of
// the columns. Sums run over all of a segment in a fixed order.
#include "attention.cuh"

static __device__ inline int whole_tiles(int n) { return (n + 63) / 64 * 64; }

// put_tile writes a warp's rows of a tile to m, from its row on and below `exist`.
static __device__ inline void put_tile(const Matrix &m, int row, int exist, int col, const float (&c)[8][4]) {
	int g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
#pragma unroll
	for (int i = 0; i < 2; i++) {
		if (g + i * 8 >= exist) continue;
		size_t at = (size_t)(row + g + i * 8) * m.ld + col + t * 2;
#pragma unroll
		for (int n = 0; n < 8; n++) {
			if (m.bf16) *(uint32_t *)((uint16_t *)m.p + at + n * 8) = pack_bf16(c[n][2 * i], c[n][2 * i + 1]);
			else *(float2 *)((float *)m.p + at + n * 8) = {c[n][2 * i], c[n][2 * i + 1]};
		}
	}
}

// SharedScores: the scores q·kᵀ with bias, float32. With dout, it is P that becomes scores, and dS
// `gradients`, both of T, from lse and the row sums D of dout∘out.
struct SharedScores {
	Matrix scores, gradients, q, k, dout, v;
	const float *lse, *sums;
	int64_t lse_step; // from one row's to the next
	AttentionSpec spec;
};

template <class T, bool BACKWARD> static __device__ inline void shared_scores(const SharedScores &a) {
	DYNAMIC_SHARED(T, shared);
	__shared__ float bias[128];
	Segment s = a.spec.segments[blockIdx.x / a.spec.tiles];
	int first = blockIdx.x % a.spec.tiles * 64, at = blockIdx.y * 64;
	if (first >= s.nq || at >= s.nk) return;
	int own = threadIdx.x / 32 * 16, g = threadIdx.x % 32 / 4, t = threadIdx.x % 4, row = s.q + first;
	load_bias<128, 128>(bias, a.spec, 0, at - 63 - s.offset - first);
	await_copies();
	__syncthreads();
	float c[1][8][4];
#pragma unroll
	for (int n = 0; n < 8; n++)
#pragma unroll
		for (int i = 0; i < 4; i++) {
			int col = n * 8 + t * 2 + i % 2;
			c[0][n][i] = at + col < s.nk ? bias[63 - own - g - i / 2 * 8 + col] : MASKED;
		}
	add_tile<T>(c, shared, {a.q, row, s.nq - first}, {a.k, s.k + at, s.nk - at});
	if (BACKWARD) {
		__syncthreads();
		float dp[1][8][4] = {};
		add_tile<T>(dp, shared, {a.dout, row, s.nq - first}, {a.v, s.k + at, s.nk - at});
#pragma unroll
		for (int i = 0; i < 2; i++) {
			int r = row + own + g + i * 8;
			bool exists = first + own + g + i * 8 < s.nq;
			float lse = exists ? a.lse[r * a.lse_step] : 0, sum = exists ? a.sums[r] : 0;
#pragma unroll
			for (int n = 0; n < 8; n++)
#pragma unroll
				for (int j = 2 * i; j < 2 * i + 2; j++) {
					c[0][n][j] = exp32(c[0][n][j] - lse);
					dp[0][n][j] = c[0][n][j] * (dp[0][n][j] - sum);
				}
		}
		put_tile(a.gradients, row + own, s.nq - first - own, at, dp[0]);
	}
	put_tile(a.scores, row + own, s.nq - first - own, at, c[0]);
}

KERNEL(shared_scores_bf16, SharedScores, 128) { shared_scores<uint16_t, false>(a); }
KERNEL(shared_scores_f32, SharedScores, 128) { shared_scores<float, false>(a); }
KERNEL(shared_gradients_bf16, SharedScores, 128) { shared_scores<uint16_t, true>(a); }
KERNEL(shared_gradients_f32, SharedScores, 128) { shared_scores<float, true>(a); }

// SharedRows has a warp for each query row: part blockIdx.x % tiles of 4 rows.
struct SharedRows {
	Matrix x, y, lse;
	float *sums;
	const Segment *segments;
	int tiles;
};

// own_row is the warp's query row, or −1.
static __device__ inline int own_row(const SharedRows &a, Segment *s) {
	*s = a.segments[blockIdx.x / a.tiles];
	int i = blockIdx.x % a.tiles * 4 + threadIdx.x / 32;
	return i < s->nq ? s->q + i : -1;
}

// shared_softmax: y = softmax(x), and lse, the log of its denominator.
KERNEL(shared_softmax, SharedRows, 128) {
	Segment s;
	int row = own_row(a, &s), lane = threadIdx.x % 32, cols = whole_tiles(s.nk);
	if (row < 0) return;
	float x[8], most = MASKED, sum = 0;
	for (int col = lane * 8; col < cols; col += 256) {
		load8(x, a.x, row, col);
#pragma unroll
		for (int i = 0; i < 8; i++) most = max_or_nan(most, x[i]);
	}
#pragma unroll
	for (int apart = 16; apart > 0; apart >>= 1) most = max_or_nan(most, __shfl_xor_sync(FULL_WARP, most, apart));
	for (int col = lane * 8; col < cols; col += 256) {
		load8(x, a.x, row, col);
#pragma unroll
		for (int i = 0; i < 8; i++) sum += exp32(x[i] - most);
	}
	sum = warp_sum(sum);
	float scale = 1 / sum;
	for (int col = lane * 8; col < cols; col += 256) {
		load8(x, a.x, row, col);
#pragma unroll
		for (int i = 0; i < 8; i++) x[i] = exp32(x[i] - most) * scale;
		store8(a.y, row, col, x);
	}
	if (lane == 0) store(a.lse, row, 0, most + log32(sum));
}

// shared_sums: the sum over x∘y in each row.
KERNEL(shared_sums, SharedRows, 128) {
	Segment s;
	int row = own_row(a, &s);
	if (row < 0) return;
	float sum = 0;
	for (int col = threadIdx.x % 32 * 8; col < a.x.cols; col += 256) {
		float x[8], y[8];
		load8(x, a.x, row, col);
		load8(y, a.y, row, col);
#pragma unroll
		for (int i = 0; i < 8; i++) sum = fmaf(x[i], y[i], sum);
	}
	sum = warp_sum(sum);
	if (threadIdx.x % 32 == 0) a.sums[row] = sum;
}

// SharedProduct: y [queries,…] = p·x, or, with `turned`, y [keys,…] = pᵀ·x + p2ᵀ·x2, added to y
// with accumulate. p holds probabilities or gradients of scores; p2 may be empty.
struct SharedProduct {
	Matrix y, p, x, p2, x2;
	const Segment *segments;
	int tiles, accumulate;
};

template <class T, bool TURNED> static __device__ inline void shared_product(const SharedProduct &a) {
	const int PITCH = pitch<T>(64), SIZE = 64 * PITCH;
	DYNAMIC_SHARED(T, shared);
	Segment s = a.segments[blockIdx.x / a.tiles];
	int first = blockIdx.x % a.tiles * 64, col = blockIdx.y * 64, own = threadIdx.x / 32 * 16;
	int from = TURNED ? s.k : s.q, exist = (TURNED ? s.nk : s.nq) - first, depth = TURNED ? s.nq : s.nk;
	if (exist <= 0) return;
	int cols = min(a.y.cols - col, 64), steps = (depth + 63) / 64, all = a.p2.p ? 2 * steps : steps;
	T *room = shared + 4 * SIZE + own * PITCH;
	auto fetch = [&](int step, T *to) {
		bool second = step >= steps;
		int at = (second ? step - steps : step) * 64;
		const Matrix &p = second ? a.p2 : a.p, &x = second ? a.x2 : a.x;
		if (TURNED) load_tile<T, 64, 64, 128>(to, columns(p, first, 64), s.q + at, s.nq - at);
		else load_tile<T, 64, 64, 128>(to, columns(p, at, 64), s.q + first, exist);
		load_tile<T, 64, 64, 128>(to + SIZE, columns(x, col, cols), (TURNED ? s.q : s.k) + at, depth - at);
	};
	fetch(0, shared);
	float c[1][8][4] = {};
	for (int step = 0; step < all; step++) {
		await_copies();
		__syncthreads(); // this pair is there, and nobody reads the other
		if (step + 1 < all) fetch(step + 1, shared + (step + 1) % 2 * 2 * SIZE);
		const T *tile = shared + step % 2 * 2 * SIZE;
		Left<T, 64> left[1];
		if (TURNED) left[0].load_turned(tile + own, PITCH, room);
		else left[0].load(tile + own * PITCH, PITCH);
		multiply(c, left, tile + SIZE, PITCH);
	}
	Matrix y = columns(a.y, col, cols);
	if (TURNED) {
		int g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
#pragma unroll
		for (int n = 0; n < 8; n++)
#pragma unroll
			for (int i = 0; i < 4; i++) {
				int row = own + g + i / 2 * 8, at = n * 8 + t * 2 + i % 2;
				if (row >= exist || at >= cols) continue;
				row += from + first;
				store(y, row, at, a.accumulate ? load(y, row, at) + c[0][n][i] : c[0][n][i]);
			}
		return;
	}
	__syncthreads();
	put_rows(shared + own * PITCH, PITCH, c[0]);
	__syncwarp();
	store_rows<T, 64>(y, from + first + own, exist - own, shared + own * PITCH);
}

KERNEL(shared_queries_bf16, SharedProduct, 128) { shared_product<uint16_t, false>(a); }
KERNEL(shared_queries_f32, SharedProduct, 128) { shared_product<float, false>(a); }
KERNEL(shared_keys_bf16, SharedProduct, 128) { shared_product<uint16_t, true>(a); }
KERNEL(shared_keys_f32, SharedProduct, 128) { shared_product<float, true>(a); }
