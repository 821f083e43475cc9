// This header is force-included in each kernel and implements the required subset of CUDA C++. A
// warp-wide instruction executes when its last lane arrives.
#pragma once
#include "kernel.h"
#include "threads.h"
#include <cmath>
#include <cstring>

#define __global__
#define __device__
#define __forceinline__ inline __attribute__((always_inline))
#define __align__(n) __attribute__((aligned(n)))
#ifdef EMULATED_CHECK
#define __shared__ static __attribute__((section("emulated_shared"))) // blocks run one after the other
#else
#define __shared__ static thread_local
#endif

#define KERNEL(name, Args, ...)                                                                 \
	static void name(const Args &a);                                                            \
	static emulated::Kernel emulated_##name(#name, sizeof(Args), emulated::threads_of(__VA_ARGS__), \
	    [](const void *a) { name(*(const Args *)a); });                                         \
	static void name(const Args &a)
#define BF16_KERNEL KERNEL
#define DYNAMIC_SHARED(type, name) type *name = (type *)emulated::block.dynamic_shared

#define threadIdx (emulated::block.current->index)
#define blockIdx (emulated::block.index)
#define blockDim (emulated::block.size)
#define gridDim (emulated::block.grid)

struct alignas(8) uint2 { uint32_t x, y; };
struct alignas(16) uint4 { uint32_t x, y, z, w; };
struct alignas(8) float2 { float x, y; };
struct alignas(16) float4 { float x, y, z, w; };

template <class T> static inline T min(T a, T b) { return b < a ? b : a; }
template <class T> static inline T max(T a, T b) { return a < b ? b : a; }

static inline float __uint_as_float(uint32_t u) { float f; memcpy(&f, &u, 4); return f; }
static inline uint32_t __float_as_uint(float f) { uint32_t u; memcpy(&u, &f, 4); return u; }

#include "software.cuh"

void __syncthreads();
static inline void __syncwarp(uint32_t mask = 0xffffffff) {
	emulated::meet(mask, emulated::synchronize, [](emulated::Warp &) {});
}

namespace emulated {

// exchange implements shuffles: each lane in mask receives the value of lane `from`.
template <class T> static inline T exchange(uint32_t mask, T value, int from) {
	static_assert(sizeof(T) <= 8);
	Thread *me = block.current;
	Warp *w = me->warp;
	memcpy(&w->value[me->lane], &value, sizeof(T));
	w->from[me->lane] = from;
	if (!(mask >> from & 1)) fail("shuffle reads a lane that is not in its mask");
	meet(mask, shuffle, [mask](Warp &w) {
		for (int l = 0; l < 32; l++)
			if (mask >> l & 1) w.result[l] = w.value[w.from[l]];
	});
	memcpy(&value, &w->result[me->lane], sizeof(T));
	return value;
}

} // namespace emulated

template <class T> static inline T __shfl_sync(uint32_t mask, T v, int from) {
	return emulated::exchange(mask, v, from & 31);
}
template <class T> static inline T __shfl_xor_sync(uint32_t mask, T v, int with) {
	return emulated::exchange(mask, v, (emulated::block.current->lane ^ with) & 31);
}
template <class T> static inline T __shfl_down_sync(uint32_t mask, T v, unsigned by) {
	unsigned lane = emulated::block.current->lane;
	return emulated::exchange(mask, v, lane + by < 32 ? lane + by : lane);
}
template <class T> static inline T __shfl_up_sync(uint32_t mask, T v, unsigned by) {
	unsigned lane = emulated::block.current->lane;
	return emulated::exchange(mask, v, lane >= by ? lane - by : lane);
}

static inline uint32_t __ballot_sync(uint32_t mask, int yes) {
	emulated::Thread *me = emulated::block.current;
	emulated::Warp *w = me->warp;
	w->value[me->lane] = yes != 0;
	emulated::meet(mask, emulated::vote, [mask](emulated::Warp &w) {
		uint32_t votes = 0;
		for (int l = 0; l < 32; l++)
			if (mask >> l & 1) votes |= (uint32_t)w.value[l] << l;
		for (int l = 0; l < 32; l++)
			if (mask >> l & 1) w.result[l] = votes;
	});
	return w->result[me->lane];
}
static inline int __any_sync(uint32_t mask, int yes) { return __ballot_sync(mask, yes) != 0; }
static inline int __all_sync(uint32_t mask, int yes) { return __ballot_sync(mask, yes) == mask; }

// mma16816 is described in intrinsics.cuh.
static inline void mma16816(float *d, const uint32_t *a, const uint32_t *b) {
	emulated::Thread *me = emulated::block.current;
	emulated::Warp *w = me->warp;
	int l = me->lane;
	if (emulated::block.capability < 80) emulated::fail("uses bfloat16 tensor cores, which require sm_80");
	for (int i = 0; i < 4; i++) w->a[i][l] = a[i];
	for (int i = 0; i < 2; i++) w->b[i][l] = b[i];
	for (int i = 0; i < 4; i++) w->c[i / 2][l][i % 2] = d[i];
	emulated::meet(0xffffffff, emulated::multiply, emulated::multiply_tiles);
	for (int i = 0; i < 4; i++) d[i] = w->c[i / 2][l][i % 2];
}

// load_matrices and load_transposed are described in intrinsics.cuh, as are the copies.
static inline void load_matrices(uint32_t *r, const void *row, bool transposed = false) {
	emulated::Thread *me = emulated::block.current;
	emulated::Warp *w = me->warp;
	if ((uintptr_t)row % 16) emulated::fail("loads a matrix row that is not 16-byte aligned");
	w->value[me->lane] = (uintptr_t)row;
	emulated::meet(0xffffffff, transposed ? emulated::transpose : emulated::load, [transposed](emulated::Warp &w) {
		for (int l = 0; l < 32; l++)
			for (int m = 0; m < 4; m++) {
				auto at = [&](int i, int j) { return ((const uint16_t *)w.value[m * 8 + i])[j]; };
				int g = l / 4, t = l % 4 * 2;
				w.loaded[l][m] = transposed ? at(t, g) | (uint32_t)at(t + 1, g) << 16
				                        : at(g, t) | (uint32_t)at(g, t + 1) << 16;
			}
	});
	memcpy(r, w->loaded[me->lane], 16);
}
static inline void load_transposed(uint32_t *r, const void *row) { load_matrices(r, row, true); }

static inline void await_copies();

// Asynchronous copies are deferred as long as possible, so a thread that does not wait reads stale
// data. Before sm_80, copies complete immediately.
static inline void copy_later(void *shared, const void *from, size_t size, bool exist) {
	if (((uintptr_t)shared | (exist ? (uintptr_t)from : 0)) % size)
		emulated::fail("copies to shared memory with a misaligned address");
	emulated::block.current->copies.push_back({shared, exist ? from : nullptr, size});
	if (emulated::block.capability < 80) await_copies();
}
static inline void copy16(void *shared, const void *from, bool exist) { copy_later(shared, from, 16, exist); }
static inline void copy4(void *shared, const void *from) { copy_later(shared, from, 4, true); }
static inline void await_copies() {
	auto &copies = emulated::block.current->copies;
	for (auto &c : copies) // Use assignments so that the race detector sees them.
		if (c.size == 16) *(uint4 *)c.to = c.from ? *(const uint4 *)c.from : uint4{};
		else *(uint32_t *)c.to = *(const uint32_t *)c.from;
	copies.clear();
}

static inline float exp2_fast(float x) {
	float y = exp2f(x);
	return y < 1.17549435e-38f ? 0 : y;
}
