// This header implements instructions that sm_75 lacks. The emulator uses the same code.
// intrinsics.cuh documents the functions.
#pragma once

static __device__ inline uint16_t to_bf16(float x) {
	uint32_t u = __float_as_uint(x);
	return (u & 0x7fffffff) > 0x7f800000 ? 0x7fff : (u + 0x7fff + (u >> 16 & 1)) >> 16;
}

static __device__ inline uint32_t pack_bf16(float first, float second) {
	return to_bf16(first) | (uint32_t)to_bf16(second) << 16;
}

static __device__ inline float max_or_nan(float x, float y) { return x > y || x != x ? x : y; }
