// The engine's trials of cublasLt's algorithms: made operands, and digests of results. A warp takes a
// row.
#include "common.cuh"

// mixed spreads the bits of x over all of the result (the finalizer of SplitMix64).
static __device__ inline uint64_t mixed(uint64_t x) {
	x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9ull;
	x = (x ^ x >> 27) * 0x94d049bb133111ebull;
	return x ^ x >> 31;
}

struct TrialOperand {
	Matrix m;
	int first;      // row of the endless matrix that m begins with
	int rows, cols; // if not 0, its second half of these mirrors the first
	int turns;      // 1: with the other sign
	float scale;
	uint32_t seed;
};

// trial_operand: m [n,d] = rows of an endless matrix of random numbers, 2⁻⁶ to 2⁶ times the scale.
KERNEL(trial_operand, TrialOperand, 128) {
	int i = blockIdx.x * 4 + threadIdx.x / 32, row = a.first + i;
	if (i >= a.m.rows) return;
	bool below = a.rows && row >= a.rows / 2;
	if (below) row = a.rows - 1 - row;
	for (int j = threadIdx.x % 32; j < a.m.cols; j += 32) {
		bool right = a.cols && j >= a.cols / 2;
		int col = right ? a.cols - 1 - j : j;
		uint64_t bits = mixed((uint64_t)a.seed << 56 | (uint64_t)row << 28 | col);
		uint32_t power = 121 + (uint32_t)(bits >> 32) % 12;
		float x = __uint_as_float(power << 23 | ((uint32_t)bits & 0x7fffffu)) * a.scale;
		bool negative = bits >> 63;
		if (a.turns && (below || right)) negative = !negative;
		store(a.m, i, j, negative ? -x : x);
	}
}

struct DigestRows {
	uint64_t *digests;
	Matrix m;
};

// digest_rows: digests [n] of the bits of each row of m [n,d].
KERNEL(digest_rows, DigestRows, 128) {
	int row = blockIdx.x * 4 + threadIdx.x / 32;
	if (row >= a.m.rows) return;
	uint64_t sum = 0;
	for (int col = threadIdx.x % 32; col < a.m.cols; col += 32)
		sum += mixed((uint64_t)col << 32 | __float_as_uint(load(a.m, row, col)));
#pragma unroll
	for (int apart = 16; apart > 0; apart >>= 1) sum += __shfl_xor_sync(FULL_WARP, sum, apart);
	if (threadIdx.x % 32 == 0) a.digests[row] = sum;
}
