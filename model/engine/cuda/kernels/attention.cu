// Fused attention, which materializes scores for one query tile and key tile at a time.
//
// Key tiles are aligned to the start of the segment, each row has its own running maximum and sum,
// and a fully masked tile changes neither. A row's result is therefore independent of the other
// queries. All kernels for one dtype and head size use the same KEYS, so cached decoding and
// teacher forcing are bitwise identical.
#include "attention.cuh"

#define GROWTH 5.0f

struct AttentionForward {
	Matrix out, lse, q, k, v;
	AttentionSpec spec;
};

// attention_forward processes 16·M·WARPS queries per block. D is at least the head size. Dynamic
// shared memory holds the queries, a key tile, a value tile and, in float32, the probabilities.
template <class T, int D, int KEYS, int M, int WARPS>
static __device__ inline void attention_forward(const AttentionForward &a) {
	const int ROWS = 16 * M * WARPS, THREADS = 32 * WARPS, PITCH = pitch<T>(D);
	DYNAMIC_SHARED(T, queries);
	T *keys = queries + ROWS * PITCH, *values = keys + KEYS * PITCH, *scratch = values + KEYS * PITCH;
	__shared__ float bias[ROWS + KEYS];

	Segment s = a.spec.segments[blockIdx.x / a.spec.tiles];
	int first = blockIdx.x % a.spec.tiles * ROWS;
	if (first >= s.nq) return;
	int position = s.offset + first, end = a.spec.causal ? min(s.nk, position + min(s.nq - first, ROWS)) : s.nk;
	int warp = threadIdx.x / 32, g = threadIdx.x % 32 / 4, t = threadIdx.x % 4, own = warp * 16 * M;
	Matrix k = key_head(a.k, a.spec.heads, blockIdx.y), v = key_head(a.v, a.spec.heads, blockIdx.y);
	scratch += warp * 16 * pitch<T>(KEYS);
	// This is the bias of the lane's first element. Its other elements are at constant offsets.
	const float *near = bias + ROWS - 1 - own - g + 2 * t;

	load_tile<T, ROWS, D, THREADS>(queries, head_of(a.q), s.q + first, s.nq - first);
	load_tile<T, KEYS, D, THREADS>(keys, k, s.k, end);
	load_bias<ROWS + KEYS, THREADS>(bias, a.spec, blockIdx.y, 1 - ROWS - position);
	await_copies();
	__syncthreads();

	float out[M][D / 8][4], top[M][2], sum[M][2];
#pragma unroll
	for (int m = 0; m < M; m++) {
		top[m][0] = top[m][1] = MASKED;
		sum[m][0] = sum[m][1] = 0;
#pragma unroll
		for (int n = 0; n < D / 8; n++) out[m][n][0] = out[m][n][1] = out[m][n][2] = out[m][n][3] = 0;
	}
	for (int at = 0; at < end; at += KEYS) {
		// The keys have arrived, and the previous values are no longer in use.
		load_tile<T, KEYS, D, THREADS>(values, v, s.k + at, end - at);
		float p[M][KEYS / 8][4];
#pragma unroll
		for (int m = 0; m < M; m++)
#pragma unroll
			for (int n = 0; n < KEYS / 8; n++)
#pragma unroll
				for (int i = 0; i < 4; i++) p[m][n][i] = near[n * 8 + i % 2 - m * 16 - i / 2 * 8];
		{
			Left<T, D> q[M];
#pragma unroll
			for (int m = 0; m < M; m++) q[m].load(queries + (own + m * 16) * PITCH, PITCH);
			multiply_rows(p, q, keys, PITCH);
		}
		if (at + KEYS > end) {
#pragma unroll
			for (int n = 0; n < KEYS / 8; n++)
#pragma unroll
				for (int i = 0; i < 2; i++)
					if (at + n * 8 + t * 2 + i >= end)
#pragma unroll
						for (int m = 0; m < M; m++) p[m][n][i] = p[m][n][i + 2] = MASKED;
		}
		// Online softmax rescales a row only when its maximum grows by at least GROWTH.
		float next[M][2];
		bool grown = false;
#pragma unroll
		for (int m = 0; m < M; m++)
#pragma unroll
			for (int i = 0; i < 2; i++) {
				float largest = MASKED;
#pragma unroll
				for (int n = 0; n < KEYS / 8; n++)
					largest = max_or_nan(largest, max_or_nan(p[m][n][2 * i], p[m][n][2 * i + 1]));
				largest = max_or_nan(largest, __shfl_xor_sync(FULL_WARP, largest, 1));
				largest = max_or_nan(largest, __shfl_xor_sync(FULL_WARP, largest, 2));
				next[m][i] = largest <= top[m][i] + GROWTH ? top[m][i] : max_or_nan(largest, top[m][i]);
				grown |= !(next[m][i] == top[m][i]);
			}
		if (__any_sync(FULL_WARP, grown)) // The warp's other rows are scaled by exactly 1.
#pragma unroll
			for (int m = 0; m < M; m++)
#pragma unroll
				for (int i = 0; i < 2; i++) {
					float rescale = Base<T>::rescale(top[m][i], next[m][i]);
					top[m][i] = next[m][i];
					sum[m][i] *= rescale;
#pragma unroll
					for (int n = 0; n < D / 8; n++) out[m][n][2 * i] *= rescale, out[m][n][2 * i + 1] *= rescale;
				}
#pragma unroll
		for (int m = 0; m < M; m++)
#pragma unroll
			for (int i = 0; i < 2; i++) {
				Base<T> base(top[m][i]);
#pragma unroll
				for (int n = 0; n < KEYS / 8; n++)
#pragma unroll
					for (int j = 2 * i; j < 2 * i + 2; j++) sum[m][i] += p[m][n][j] = base.exp(p[m][n][j]);
			}
		await_copies();
		__syncthreads(); // The values have arrived, and the keys are no longer in use.
		if (at + KEYS < end) {
			load_tile<T, KEYS, D, THREADS>(keys, k, s.k + at + KEYS, end - at - KEYS);
			load_bias<ROWS + KEYS, THREADS>(bias, a.spec, blockIdx.y, at + KEYS + 1 - ROWS - position);
		}
		Left<T, KEYS> left[M];
#pragma unroll
		for (int m = 0; m < M; m++) left[m].take(p[m], scratch);
		multiply(out, left, values, PITCH);
		await_copies();
		__syncthreads();
	}

	Matrix o = head_of(a.out), lse = head_of(a.lse);
#pragma unroll
	for (int m = 0; m < M; m++) {
		T *rows = queries + (own + m * 16) * PITCH;
		int row = first + own + m * 16;
#pragma unroll
		for (int i = 0; i < 2; i++) {
			float all = sum[m][i];
			all += __shfl_xor_sync(FULL_WARP, all, 1);
			all += __shfl_xor_sync(FULL_WARP, all, 2);
			float scale = 1 / all;
#pragma unroll
			for (int n = 0; n < D / 8; n++) out[m][n][2 * i] *= scale, out[m][n][2 * i + 1] *= scale;
			if (t == 0 && row + g + i * 8 < s.nq) store(lse, s.q + row + g + i * 8, 0, top[m][i] + log32(all));
		}
		put_rows(rows, PITCH, out[m]);
		__syncwarp();
		store_rows<T, D>(o, s.q + row, s.nq - row, rows);
	}
}

// Blocks have 128 or 64 queries, or 16 for decoding.
BF16_KERNEL(attention_forward_bf16_32, AttentionForward, 128) { attention_forward<uint16_t, 32, 64, 2, 4>(a); }
BF16_KERNEL(attention_forward_bf16_64, AttentionForward, 128) { attention_forward<uint16_t, 64, 64, 2, 4>(a); }
BF16_KERNEL(attention_forward_bf16_128, AttentionForward, 128) { attention_forward<uint16_t, 128, 64, 1, 4>(a); }
KERNEL(attention_forward_f32_64, AttentionForward, 128) { attention_forward<float, 64, 32, 1, 4>(a); }
BF16_KERNEL(attention_few_bf16_32, AttentionForward, 32) { attention_forward<uint16_t, 32, 64, 1, 1>(a); }
BF16_KERNEL(attention_few_bf16_64, AttentionForward, 32) { attention_forward<uint16_t, 64, 64, 1, 1>(a); }
BF16_KERNEL(attention_few_bf16_128, AttentionForward, 32) { attention_forward<uint16_t, 128, 64, 1, 1>(a); }
KERNEL(attention_few_f32_64, AttentionForward, 32) { attention_forward<float, 64, 32, 1, 1>(a); }

struct MergeAttention {
	Matrix out, lse, other, other_lse;
};

// merge_attention weights two results by their shares of the softmax denominator. Each warp
// processes one head of one row.
KERNEL(merge_attention, MergeAttention, 128) {
	int part = blockIdx.x * 4 + threadIdx.x / 32, lane = threadIdx.x % 32, d = a.out.cols / a.lse.cols;
	int row = part / a.lse.cols, head = part % a.lse.cols;
	if (row >= a.out.rows) return;
	float own = load(a.lse, row, head), other = load(a.other_lse, row, head), top = fmaxf(own, other);
	own = exp32(own - top), other = exp32(other - top);
	float sum = own + other;
	own /= sum, other /= sum;
	__syncwarp();
	if (lane == 0) store(a.lse, row, head, top + log32(sum));
	for (int col = head * d + lane; col < (head + 1) * d; col += 32)
		store(a.out, row, col, fmaf(own, load(a.out, row, col), other * load(a.other, row, col)));
}
