// This header orders the logits of a row.
#pragma once

#include "chunk.cuh"

// rank_of returns a sort key for argmax, with the complemented column in its low 32 bits. Ties go
// to the first column. NaN ranks highest and has column -1.
static __device__ inline uint64_t rank_of(float x, int col) {
	if (x != x) return 0xffffffff00000000ull;
	uint32_t bits = __float_as_uint(x + 0.0f); // -0 becomes 0
	bits ^= bits >> 31 ? 0xffffffffu : 0x80000000u;
	return (uint64_t)bits << 32 | (uint32_t)~col;
}

// ordered_float inverts the high 32 bits of rank_of. The keys at both ends give NaN.
static __device__ inline float ordered_float(uint32_t key) {
	return __uint_as_float(key ^ (key >> 31 ? 0x80000000u : 0xffffffffu));
}

// block_best returns the block's highest rank to every thread.
static __device__ inline uint64_t block_best(uint64_t best) {
	__shared__ uint64_t warps[32];
#pragma unroll
	for (int stride = 16; stride > 0; stride >>= 1) best = max(best, __shfl_xor_sync(FULL_WARP, best, stride));
	if (threadIdx.x % 32 == 0) warps[threadIdx.x / 32] = best;
	__syncthreads();
	for (int i = 0; i < blockDim.x / 32; i++) best = max(best, warps[i]);
	__syncthreads(); // The next reduction reuses the buffer.
	return best;
}
