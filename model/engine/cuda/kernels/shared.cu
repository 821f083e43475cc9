// Unfused attention with scores in global memory, for shared attention and for heads that are too
// wide for the fused kernels.
//
// Scores, probabilities and their gradients have one row per query and one column per key of its
// segment, zero-padded to a multiple of 64. A block of 4 warps computes a [64,64] tile: row tile
// blockIdx.x % tiles of segment blockIdx.x / tiles, column tile blockIdx.y. Reductions use a fixed
// order. A launch covers gridDim.z heads, whose scores and row sums are stacked.
#include "attention.cuh"

static __device__ inline int own_head(const Heads &heads) { return heads.first + blockIdx.z; }

static __device__ inline int whole_tiles(int n) { return (n + 63) / 64 * 64; }

// put_tile writes a warp's rows of a tile to m, skipping rows at or beyond `valid`.
static __device__ inline void put_tile(const Matrix &m, int row, int valid, int col, const float (&c)[8][4]) {
	int g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
#pragma unroll
	for (int i = 0; i < 2; i++) {
		if (g + i * 8 >= valid) continue;
		size_t at = (size_t)(row + g + i * 8) * m.ld + col + t * 2;
#pragma unroll
		for (int n = 0; n < 8; n++) {
			if (m.bf16) *(uint32_t *)((uint16_t *)m.p + at + n * 8) = pack_bf16(c[n][2 * i], c[n][2 * i + 1]);
			else *(float2 *)((float *)m.p + at + n * 8) = {c[n][2 * i], c[n][2 * i + 1]};
		}
	}
}

// SharedScores computes the float32 scores q·kᵀ + bias. If dout is set, it instead writes P to
// `scores` and dS to `gradients`, as T, using lse and the row sums of dout∘out.
struct SharedScores {
	Matrix scores, gradients, q, k, dout, v, lse, sums;
	AttentionSpec spec;
};

template <class T, bool BACKWARD> static __device__ inline void shared_scores(const SharedScores &a) {
	DYNAMIC_SHARED(T, shared);
	__shared__ float bias[128];
	Segment s = a.spec.segments[blockIdx.x / a.spec.tiles];
	int first = blockIdx.x % a.spec.tiles * 64, at = blockIdx.y * 64;
	if (first >= s.nq || at >= s.nk) return;
	int own = threadIdx.x / 32 * 16, g = threadIdx.x % 32 / 4, t = threadIdx.x % 4, row = s.q + first;
	const Heads &heads = a.spec.heads;
	int head = own_head(heads);
	load_bias<128, 128>(bias, a.spec, head, at - 63 - s.offset - first);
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
	Matrix q = query_head(a.q, heads, head), k = key_head(a.k, heads, head);
	add_tile<T>(c, shared, {q, row, s.nq - first}, {k, s.k + at, s.nk - at});
	if (BACKWARD) {
		__syncthreads();
		float dp[1][8][4] = {};
		Matrix dout = query_head(a.dout, heads, head), v = key_head(a.v, heads, head);
		add_tile<T>(dp, shared, {dout, row, s.nq - first}, {v, s.k + at, s.nk - at});
#pragma unroll
		for (int i = 0; i < 2; i++) {
			int r = row + own + g + i * 8;
			bool exists = first + own + g + i * 8 < s.nq;
			float lse = exists ? load(a.lse, r, head) : 0, sum = exists ? load(stacked(a.sums, blockIdx.z), r, 0) : 0;
#pragma unroll
			for (int n = 0; n < 8; n++)
#pragma unroll
				for (int j = 2 * i; j < 2 * i + 2; j++) {
					c[0][n][j] = exp32(c[0][n][j] - lse);
					dp[0][n][j] = c[0][n][j] * (dp[0][n][j] - sum);
				}
		}
		put_tile(stacked(a.gradients, blockIdx.z), row + own, s.nq - first - own, at, dp[0]);
	}
	put_tile(stacked(a.scores, blockIdx.z), row + own, s.nq - first - own, at, c[0]);
}

BF16_KERNEL(shared_scores_bf16, SharedScores, 128) { shared_scores<uint16_t, false>(a); }
KERNEL(shared_scores_f32, SharedScores, 128) { shared_scores<float, false>(a); }
BF16_KERNEL(shared_gradients_bf16, SharedScores, 128) { shared_scores<uint16_t, true>(a); }
KERNEL(shared_gradients_f32, SharedScores, 128) { shared_scores<float, true>(a); }

// Kernels that take SharedRows use one warp per query and `tiles` blocks per segment.
struct SharedRows {
	Matrix x, y, lse, sums;
	const Segment *segments;
	int tiles;
	Heads heads;
};

// own_row returns the warp's query row, or −1 if it is out of range.
static __device__ inline int own_row(const SharedRows &a, Segment *s) {
	*s = a.segments[blockIdx.x / a.tiles];
	int i = blockIdx.x % a.tiles * 4 + threadIdx.x / 32;
	return i < s->nq ? s->q + i : -1;
}

// shared_softmax computes y = softmax(x) and the log-sum-exp of x.
KERNEL(shared_softmax, SharedRows, 128) {
	Segment s;
	int row = own_row(a, &s), lane = threadIdx.x % 32, cols = whole_tiles(s.nk);
	if (row < 0) return;
	Matrix scores = stacked(a.x, blockIdx.z), probabilities = stacked(a.y, blockIdx.z);
	float x[8], largest = MASKED, sum = 0;
	for (int col = lane * 8; col < cols; col += 256) {
		load8(x, scores, row, col);
#pragma unroll
		for (int i = 0; i < 8; i++) largest = max_or_nan(largest, x[i]);
	}
#pragma unroll
	for (int stride = 16; stride > 0; stride >>= 1)
		largest = max_or_nan(largest, __shfl_xor_sync(FULL_WARP, largest, stride));
	for (int col = lane * 8; col < cols; col += 256) {
		load8(x, scores, row, col);
#pragma unroll
		for (int i = 0; i < 8; i++) sum += exp32(x[i] - largest);
	}
	sum = warp_sum(sum);
	float scale = 1 / sum;
	for (int col = lane * 8; col < cols; col += 256) {
		load8(x, scores, row, col);
#pragma unroll
		for (int i = 0; i < 8; i++) x[i] = exp32(x[i] - largest) * scale;
		store8(probabilities, row, col, x);
	}
	if (lane == 0) store(a.lse, row, own_head(a.heads), largest + log32(sum));
}

// shared_sums computes the row sums of x∘y.
KERNEL(shared_sums, SharedRows, 128) {
	Segment s;
	int row = own_row(a, &s);
	if (row < 0) return;
	int head = own_head(a.heads);
	float sum = 0;
	for (int col = threadIdx.x % 32 * 8; col < a.heads.dim; col += 256) {
		float x[8], y[8];
		load8(x, query_head(a.x, a.heads, head), row, col);
		load8(y, query_head(a.y, a.heads, head), row, col);
#pragma unroll
		for (int i = 0; i < 8; i++) sum = fmaf(x[i], y[i], sum);
	}
	sum = warp_sum(sum);
	if (threadIdx.x % 32 == 0) store(stacked(a.sums, blockIdx.z), row, 0, sum);
}

// SharedMatmul describes y [queries,…] = p·x or, if TRANSPOSED, y [keys,…] = pᵀ·x + p2ᵀ·x2 with
// optional accumulation. p holds probabilities or score gradients, and p2 may be empty.
struct SharedMatmul {
	Matrix y, p, x, p2, x2;
	const Segment *segments;
	int tiles, accumulate;
	Heads heads;
};

template <class T, bool TRANSPOSED> static __device__ inline void shared_matmul(const SharedMatmul &a) {
	const int PITCH = pitch<T>(64), SIZE = 64 * PITCH;
	DYNAMIC_SHARED(T, shared);
	Segment s = a.segments[blockIdx.x / a.tiles];
	int first = blockIdx.x % a.tiles * 64, col = blockIdx.y * 64, own = threadIdx.x / 32 * 16;
	int from = TRANSPOSED ? s.k : s.q, valid = (TRANSPOSED ? s.nk : s.nq) - first, depth = TRANSPOSED ? s.nq : s.nk;
	if (valid <= 0) return;
	int head = own_head(a.heads);
	int cols = min(a.heads.dim - col, 64), steps = (depth + 63) / 64, all = a.p2.p ? 2 * steps : steps;
	T *scratch = shared + 2 * stages<T>() * SIZE + own * PITCH;
	auto fetch = [&](int step, T *to) {
		bool second = step >= steps;
		int at = (second ? step - steps : step) * 64;
		Matrix p = stacked(second ? a.p2 : a.p, blockIdx.z);
		Matrix x = TRANSPOSED ? query_head(second ? a.x2 : a.x, a.heads, head) : key_head(a.x, a.heads, head);
		if (TRANSPOSED) load_tile<T, 64, 64, 128>(to, columns(p, first, 64), s.q + at, s.nq - at);
		else load_tile<T, 64, 64, 128>(to, columns(p, at, 64), s.q + first, valid);
		load_tile<T, 64, 64, 128>(to + SIZE, columns(x, col, cols), (TRANSPOSED ? s.q : s.k) + at, depth - at);
	};
	float c[1][8][4] = {};
	pipeline(shared, all, fetch, [&](const T *tile) {
		Left<T, 64> left[1];
		if (TRANSPOSED) left[0].load_transposed(tile + own, PITCH, scratch);
		else left[0].load(tile + own * PITCH, PITCH);
		multiply(c, left, tile + SIZE, PITCH);
	});
	Matrix y = columns(TRANSPOSED ? key_gradient(a.y, a.heads, head) : query_head(a.y, a.heads, head), col, cols);
	if (TRANSPOSED) {
		int g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
#pragma unroll
		for (int n = 0; n < 8; n++)
#pragma unroll
			for (int i = 0; i < 4; i++) {
				int row = own + g + i / 2 * 8, at = n * 8 + t * 2 + i % 2;
				if (row >= valid || at >= cols) continue;
				row += from + first;
				store(y, row, at, a.accumulate ? load(y, row, at) + c[0][n][i] : c[0][n][i]);
			}
		return;
	}
	__syncthreads();
	put_rows(shared + own * PITCH, PITCH, c[0]);
	__syncwarp();
	store_rows<T, 64>(y, from + first + own, valid - own, shared + own * PITCH);
}

BF16_KERNEL(shared_queries_bf16, SharedMatmul, 128) { shared_matmul<uint16_t, false>(a); }
KERNEL(shared_queries_f32, SharedMatmul, 128) { shared_matmul<float, false>(a); }
BF16_KERNEL(shared_keys_bf16, SharedMatmul, 128) { shared_matmul<uint16_t, true>(a); }
KERNEL(shared_keys_f32, SharedMatmul, 128) { shared_matmul<float, true>(a); }
