// These kernels generate operands and hash results for the matmul trials, with one warp per row.
#include "common.cuh"

// mix64 is the SplitMix64 finalizer.
static __device__ inline uint64_t mix64(uint64_t x) {
	x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9ull;
	x = (x ^ x >> 27) * 0x94d049bb133111ebull;
	return x ^ x >> 31;
}

struct TrialOperand {
	Matrix m;
	int first;      // index of m's first row in the random sequence
	int rows, cols; // if nonzero, the second half of this dimension mirrors the first
	int negate;     // 1 negates the mirrored half
	float scale;
	uint32_t seed;
};

// trial_operand fills m [n,d] with reproducible random values of magnitude 2⁻⁶ to 2⁶ times the
// scale.
KERNEL(trial_operand, TrialOperand, 128) {
	int i = blockIdx.x * 4 + threadIdx.x / 32, row = a.first + i;
	if (i >= a.m.rows) return;
	bool below = a.rows && row >= a.rows / 2;
	if (below) row = a.rows - 1 - row;
	for (int j = threadIdx.x % 32; j < a.m.cols; j += 32) {
		bool right = a.cols && j >= a.cols / 2;
		int col = right ? a.cols - 1 - j : j;
		uint64_t bits = mix64((uint64_t)a.seed << 56 | (uint64_t)row << 28 | col);
		uint32_t power = 121 + (uint32_t)(bits >> 32) % 12;
		float x = __uint_as_float(power << 23 | ((uint32_t)bits & 0x7fffffu)) * a.scale;
		bool negative = bits >> 63;
		if (a.negate && (below || right)) negative = !negative;
		store(a.m, i, j, negative ? -x : x);
	}
}

struct TrialIntegers {
	Matrix m;
	int row_period, col_period;
	uint32_t seed;
};

// trial_integers fills m with a periodic pattern of ±1 and ±2. trialInteger in Go mirrors it.
KERNEL(trial_integers, TrialIntegers, 128) {
	int i = blockIdx.x * 4 + threadIdx.x / 32;
	if (i >= a.m.rows) return;
	uint64_t row = (uint64_t)a.seed << 56 | (uint64_t)(i % a.row_period) << 28;
	for (int j = threadIdx.x % 32; j < a.m.cols; j += 32) {
		int x = (int)(mix64(row | j % a.col_period) >> 62) - 2;
		store(a.m, i, j, x + (x >= 0));
	}
}

struct DigestRows {
	uint64_t *digests;
	Matrix m;
};

// digest_rows hashes each row of m [n,d] into digests [n].
KERNEL(digest_rows, DigestRows, 128) {
	int row = blockIdx.x * 4 + threadIdx.x / 32;
	if (row >= a.m.rows) return;
	uint64_t sum = 0;
	for (int col = threadIdx.x % 32; col < a.m.cols; col += 32)
		sum += mix64((uint64_t)col << 32 | __float_as_uint(load(a.m, row, col)));
#pragma unroll
	for (int stride = 16; stride > 0; stride >>= 1) sum += __shfl_xor_sync(FULL_WARP, sum, stride);
	if (threadIdx.x % 32 == 0) a.digests[row] = sum;
}
