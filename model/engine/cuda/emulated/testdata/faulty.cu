// These correct and deliberately faulty kernels test the emulated GPU.
#include "common.cuh"

struct ProbeArgs {
	float *y; // [n]
	const float *x;
	int n;
};

// neighbors sets y[i] to the index of the next thread.
KERNEL(neighbors, ProbeArgs, 64) {
	__shared__ float s[64];
	s[threadIdx.x] = threadIdx.x;
	__syncthreads();
	a.y[threadIdx.x] = s[(threadIdx.x + 1) % 64];
}

KERNEL(missing_barrier, ProbeArgs, 64) {
	__shared__ float s[64];
	s[threadIdx.x] = threadIdx.x;
	a.y[threadIdx.x] = s[(threadIdx.x + 1) % 64];
}

// lanes exchanges values within a warp, using __syncwarp.
KERNEL(lanes, ProbeArgs, 64) {
	__shared__ float s[64];
	s[threadIdx.x] = threadIdx.x;
	__syncwarp();
	a.y[threadIdx.x] = s[threadIdx.x ^ 1];
}

KERNEL(missing_warp_barrier, ProbeArgs, 64) {
	__shared__ float s[64];
	s[threadIdx.x] = threadIdx.x;
	a.y[threadIdx.x] = s[threadIdx.x ^ 1];
}

// overwrites_early writes to memory that other threads may still be reading.
KERNEL(overwrites_early, ProbeArgs, 64) {
	float first = a.y[0];
	a.y[(threadIdx.x + 1) % 64] = first + 1;
}

// adjacent_bytes is correct: threads share words, but not bytes.
KERNEL(adjacent_bytes, ProbeArgs, 64) { ((uint8_t *)a.y)[threadIdx.x] = 1; }

// overlapping_bytes writes a byte of a word that another thread has written.
KERNEL(overlapping_bytes, ProbeArgs, 64) {
	a.y[threadIdx.x] = 0;
	__syncwarp();
	if (threadIdx.x == 63) ((uint8_t *)a.y)[3] = 1;
}

KERNEL(copy_not_awaited, ProbeArgs, 64) {
	__shared__ float s[64];
	copy4(s + threadIdx.x, a.y + threadIdx.x);
}

KERNEL(divides_by_zero, ProbeArgs, 64) { a.y[threadIdx.x] = a.n / (int)threadIdx.x; }

KERNEL(barrier_in_a_branch, ProbeArgs, 64) {
	if (threadIdx.x < 48) __syncthreads();
	else __syncwarp();
}

KERNEL(lane_not_in_mask, ProbeArgs, 64) { a.y[threadIdx.x] = __shfl_xor_sync(0xffff, 1.0f, 1); }

KERNEL(lane_that_ended, ProbeArgs, 64) {
	if (threadIdx.x % 32 == 5) return;
	a.y[threadIdx.x] = warp_sum(threadIdx.x);
}

KERNEL(beyond_the_end, ProbeArgs, 64) { a.y[a.n + threadIdx.x * 64] = 0; }

KERNEL(just_beyond_the_end, ProbeArgs, 64) { a.y[a.n - 63 + threadIdx.x] = 0; }

KERNEL(shared_beyond_the_end, ProbeArgs, 64) {
	__shared__ float s[32];
	s[threadIdx.x] = 0;
	a.y[threadIdx.x] = s[threadIdx.x % 32];
}

KERNEL(misaligned, ProbeArgs, 64) { *(float4 *)(a.y + 1) = {0, 0, 0, 0}; }

KERNEL(blocks_race, ProbeArgs, 64) { a.y[threadIdx.x] = blockIdx.x; }

KERNEL(undefined_shared, ProbeArgs, 64) {
	DYNAMIC_SHARED(float, s);
	a.y[threadIdx.x] = s[threadIdx.x];
}

// functions computes exp, log, tanh and rsqrt of each x.
KERNEL(functions, ProbeArgs, 64) {
	int i = blockIdx.x * 64 + threadIdx.x;
	if (i * 4 >= a.n) return;
	float x = a.x[i];
	a.y[i * 4] = exp32(x), a.y[i * 4 + 1] = log32(x), a.y[i * 4 + 2] = tanh32(x), a.y[i * 4 + 3] = rsqrt32(x);
}

// trees compares warp_sum and warp_max with explicit shuffles.
KERNEL(trees, ProbeArgs, 64) {
	float x = a.x[threadIdx.x], sum = x, most = x;
	for (int apart = 16; apart > 0; apart /= 2) {
		sum += __shfl_xor_sync(FULL_WARP, sum, apart);
		most = fmaxf(most, __shfl_xor_sync(FULL_WARP, most, apart));
	}
	a.y[threadIdx.x] = sum == warp_sum(x) && most == warp_max(x);
}

// tile computes y [16,8] = x [16,16]·w [16,8], where w follows x in memory.
KERNEL(tile, ProbeArgs, 32) {
	int g = threadIdx.x / 4, t = threadIdx.x % 4 * 2;
	const float *x = a.x, *w = a.x + 256;
	uint32_t fa[4], fb[2];
	for (int i = 0; i < 4; i++) {
		const float *p = x + (g + i % 2 * 8) * 16 + t + i / 2 * 8;
		fa[i] = pack_bf16(p[0], p[1]);
	}
	for (int i = 0; i < 2; i++) fb[i] = pack_bf16(w[(t + i * 8) * 8 + g], w[(t + i * 8 + 1) * 8 + g]);
	float d[4] = {0, 0, 0, 0};
	mma16816(d, fa, fb);
	for (int i = 0; i < 4; i++) a.y[(g + i / 2 * 8) * 8 + t + i % 2] = d[i];
}
