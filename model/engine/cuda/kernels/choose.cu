// The candidates for the next token, with one block per row of logits. portable/choose.go is the reference.
// A thread changes only its own columns, except where a barrier follows.
#include "rank.cuh"

#define MINUS_INFINITY __uint_as_float(0xff800000u)
#define OWN_COLUMNS(n) _Pragma("unroll 4") for (int col = threadIdx.x; col < n; col += blockDim.x)

// Choice is a header of choices.Pack. Only a draw has a scale, which is the inverse of its temperature.
struct Choice {
	int first_column, forbidden, penalized, first_candidate, best;
	float penalty, scale;
	int top_k;
	float top_p;
	uint32_t seed[2];
};

struct Candidate {
	int column;
	float logit;
};

// largest returns the first maximum to every thread. Its column is -1 if the row holds a NaN.
static __device__ inline Candidate largest(const float *x, int n) {
	uint64_t best = 0;
	OWN_COLUMNS(n) best = max(best, rank_of(x[col], col));
	best = block_best(best);
	return {(int)~(uint32_t)best, ordered_float(best >> 32)};
}

// sum_from returns the number or the sum of the elements that are at least `least`.
static __device__ inline float sum_from(const float *x, int n, float least, bool count) {
	float sum = 0;
	OWN_COLUMNS(n) sum += x[col] < least ? 0 : count ? 1 : x[col];
	return block_sum(sum);
}

// threshold finds, bit by bit, a bound above which the fewest elements lie whose sum_from reaches the target.
static __device__ inline float threshold(const float *x, int n, float target, bool count) {
	uint32_t key = 0;
#pragma unroll 1
	for (uint32_t bit = 1u << 31; bit; bit >>= 1) {
		float sum = sum_from(x, n, ordered_float(key | bit), count);
		if (sum >= target) key |= bit;
		if (sum == target) break;
	}
	return ordered_float(key);
}

static __device__ inline uint32_t mix_bits(uint32_t h) {
	h = (h ^ h >> 16) * 0x85ebca6bu;
	h = (h ^ h >> 13) * 0xc2b2ae35u;
	return h ^ h >> 16;
}

// exponential returns a column's variate. Unlikely tokens win only with tiny variates, which 1 − u would round
// away, so those come from a series.
static __device__ inline float exponential(const Choice &c, uint32_t col) {
	uint32_t bits = mix_bits(mix_bits(col ^ c.seed[0]) + c.seed[1]);
	float u = fminf(((float)(bits >> 1) + 0.5f) * 0x1p-31f, 1 - 0x1p-24f);
	return u < 0x1p-7f ? u * fmaf(u, fmaf(u, 1.0f / 3, 0.5f), 1) : -log32(1 - u);
}

// race replaces the logits with numbers whose largest is at the drawn column.
static __device__ inline void race(float *x, int n, const Choice &c) {
	float top = largest(x, n).logit;
	if (fabsf(top) == -MINUS_INFINITY) return;

	float least = c.top_k > 0 && c.top_k < n ? threshold(x, n, c.top_k, true) : MINUS_INFINITY;
	OWN_COLUMNS(n) x[col] = x[col] < least ? 0 : exp32((x[col] - top) * c.scale);

	least = 0;
	if (c.top_p < 1) // The largest weight is 1.
		least = threshold(x, n, fmaxf(c.top_p * sum_from(x, n, 0, false), 1), false);
	OWN_COLUMNS(n) x[col] = x[col] >= least && x[col] > 0 ? x[col] / exponential(c, col) : 0;
}

struct Choose {
	Matrix logits;
	const int *words;
	Candidate *out;
};

KERNEL(choose, Choose, 1024) {
	Choice c = ((const Choice *)a.words)[blockIdx.x];
	const int *forbidden = a.words + c.first_column, *penalized = forbidden + c.forbidden;
	float *x = (float *)a.logits.p + (size_t)blockIdx.x * a.logits.ld;
	int n = a.logits.cols;
	Candidate *out = a.out + c.first_candidate;

	if (largest(x, n).column < 0) {
		int count = c.scale > 0 ? 1 : c.best + c.penalized;
		for (int k = threadIdx.x; k < count; k += blockDim.x) out[k] = {-1, 0};
		return;
	}

	for (int k = threadIdx.x; k < c.forbidden; k += blockDim.x) x[forbidden[k]] = MINUS_INFINITY;
	for (int k = threadIdx.x; k < c.penalized; k += blockDim.x) {
		float v = x[penalized[k]];
		if (c.scale > 0) {
			x[penalized[k]] = v < 0 ? v * c.penalty : v / c.penalty;
		} else {
			out[c.best + k] = {penalized[k], v};
			x[penalized[k]] = MINUS_INFINITY;
		}
	}
	__syncthreads();

	if (c.scale > 0) {
		race(x, n, c);
		c.best = 1;
	}
#pragma unroll 1
	for (int k = 0; k < c.best; k++) {
		Candidate taken = largest(x, n);
		if (taken.column % blockDim.x != threadIdx.x) continue;
		out[k] = taken;
		x[taken.column] = MINUS_INFINITY;
	}
}
