// This header implements shared memory tiles and warp-level matmuls.
//
// T is uint16_t for bfloat16 on tensor cores, or float for sequential fmaf. Accumulation is in
// float32 and in a fixed order, so a row's result is independent of the rest of its tile.
#pragma once
#include "common.cuh"

// pitch returns a tile's row stride in elements, padded by 16 bytes to avoid bank conflicts.
template <class T> static __device__ constexpr int pitch(int cols) { return cols + 16 / (int)sizeof(T); }

// vectorizable reports whether m has dtype T and supports 16-byte accesses.
template <class T> static __device__ inline bool vectorizable(const Matrix &m) {
	return m.bf16 == (sizeof(T) == 2) && (((size_t)m.p | m.ld * sizeof(T) | m.cols * sizeof(T)) & 15) == 0;
}

static __device__ inline void set(float *to, float x) { *to = x; }
static __device__ inline void set(uint16_t *to, float x) { *to = to_bf16(x); }
static __device__ inline float value(float x) { return x; }
static __device__ inline float value(uint16_t x) { return from_bf16(x); }

// load_tile starts copying rows of m from `first` into a zero-padded tile [ROWS,COLS]. The tile is
// valid after await_copies and a barrier.
template <class T, int ROWS, int COLS, int THREADS>
static __device__ inline void load_tile(T *tile, const Matrix &m, int first, int valid) {
	const int EACH = 16 / sizeof(T), ACROSS = COLS / EACH, DOWN = THREADS / ACROSS;
	int row = threadIdx.x / ACROSS, col = threadIdx.x % ACROSS * EACH;
	T *to = tile + row * pitch<T>(COLS) + col;
	bool whole = vectorizable<T>(m);
	if (whole && valid >= ROWS && m.cols == COLS) { // This is the common case.
		const T *from = (const T *)m.p + (size_t)(first + row) * m.ld + col;
#pragma unroll
		for (int i = 0; i < ROWS; i += DOWN, from += (int64_t)DOWN * m.ld) copy16(to + i * pitch<T>(COLS), from, true);
		return;
	}
#pragma unroll 1
	for (; row < ROWS; row += DOWN, to += DOWN * pitch<T>(COLS)) {
		if (whole) {
			bool exists = row < valid && col < m.cols;
			copy16(to, exists ? (const T *)m.p + (size_t)(first + row) * m.ld + col : (const T *)m.p, exists);
			continue;
		}
#pragma unroll 1
		for (int j = 0; j < EACH; j++) set(to + j, row < valid && col + j < m.cols ? load(m, first + row, col + j) : 0);
	}
}

// store_rows copies a warp's 16 tile rows to m at row `first`, skipping padding rows.
template <class T, int COLS>
static __device__ inline void store_rows(const Matrix &m, int first, int valid, const T *rows) {
	const int EACH = 16 / sizeof(T), ACROSS = COLS / EACH;
	bool whole = vectorizable<T>(m);
	for (int i = threadIdx.x % 32; i < 16 * ACROSS; i += 32) {
		int row = i / ACROSS, col = i % ACROSS * EACH;
		if (row >= valid) break;
		const T *from = rows + row * pitch<T>(COLS) + col;
		if (whole) {
			if (col < m.cols) *(uint4 *)((T *)m.p + (size_t)(first + row) * m.ld + col) = *(const uint4 *)from;
			continue;
		}
		for (int j = 0; j < EACH && col + j < m.cols; j++) store(m, first + row, col + j, value(from[j]));
	}
}

// A warp holds a result [16,N] as N/8 accumulator fragments of mma16816. Lane 4g+t has columns 2t
// and 2t+1 of row g in c[n][0] and c[n][1], and those of row g+8 in c[n][2] and c[n][3].

template <int N> static __device__ inline void put_rows(uint16_t *rows, int pitch, const float (&c)[N][4]) {
	int g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
#pragma unroll
	for (int n = 0; n < N; n++) {
		*(uint32_t *)(rows + g * pitch + n * 8 + t * 2) = pack_bf16(c[n][0], c[n][1]);
		*(uint32_t *)(rows + (g + 8) * pitch + n * 8 + t * 2) = pack_bf16(c[n][2], c[n][3]);
	}
}

template <int N> static __device__ inline void put_rows(float *rows, int pitch, const float (&c)[N][4]) {
	int g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
#pragma unroll
	for (int n = 0; n < N; n++) {
		*(float2 *)(rows + g * pitch + n * 8 + t * 2) = {c[n][0], c[n][1]};
		*(float2 *)(rows + (g + 8) * pitch + n * 8 + t * 2) = {c[n][2], c[n][3]};
	}
}

// Left is the left operand [16,K] of a warp-level matmul.
template <class T, int K> struct Left;

template <int K> struct Left<uint16_t, K> {
	uint32_t a[K / 16][4];

	// load reads 16 rows of a tile.
	__device__ void load(const uint16_t *rows, int pitch) {
		int lane = threadIdx.x % 32;
		rows += lane % 16 * pitch + lane / 16 * 8;
#pragma unroll
		for (int k = 0; k < K / 16; k++) load_matrices(a[k], rows + k * 16);
	}

	// load_transposed loads 16 columns of a tile [K,…] as rows. Only float32 uses `scratch`.
	__device__ void load_transposed(const uint16_t *columns, int pitch, uint16_t *scratch) {
		int lane = threadIdx.x % 32;
		columns += (lane / 16 * 8 + lane % 8) * pitch + lane / 8 % 2 * 8;
#pragma unroll
		for (int k = 0; k < K / 16; k++) ::load_transposed(a[k], columns + k * 16 * pitch);
	}

	// take uses the result of an earlier matmul as the operand.
	__device__ void take(const float (&c)[K / 8][4], uint16_t *scratch) {
#pragma unroll
		for (int k = 0; k < K / 16; k++)
#pragma unroll
			for (int i = 0; i < 4; i++) {
				const float *pair = c[2 * k + i / 2] + i % 2 * 2;
				a[k][i] = pack_bf16(pair[0], pair[1]);
			}
	}
};

template <int K> struct Left<float, K> {
	const float *rows;
	int pitch;

	__device__ void load(const float *rows, int pitch) { this->rows = rows, this->pitch = pitch; }

	// `scratch` is a per-warp buffer of 16 × (K+4) elements.
	__device__ void load_transposed(const float *columns, int pitch, float *scratch) {
		__syncwarp(); // Other lanes may still be reading the buffer.
		for (int i = threadIdx.x % 32; i < 16 * K; i += 32)
			scratch[i % 16 * (K + 4) + i / 16] = columns[i / 16 * pitch + i % 16];
		__syncwarp();
		load(scratch, K + 4);
	}

	__device__ void take(const float (&c)[K / 8][4], float *scratch) {
		__syncwarp();
		put_rows(scratch, K + 4, c);
		__syncwarp();
		load(scratch, K + 4);
	}
};

// multiply_rows adds a·bᵀ to c for the tile b [N,K].
template <int M, int K, int N>
static __device__ inline void multiply_rows(
    float (&c)[M][N][4], const Left<uint16_t, K> (&a)[M], const uint16_t *b, int pitch) {
	int lane = threadIdx.x % 32;
	b += (lane / 16 * 8 + lane % 8) * pitch + lane / 8 % 2 * 8;
#pragma unroll
	for (int n = 0; n < N; n += 2)
#pragma unroll
		for (int k = 0; k < K / 16; k++) {
			uint32_t f[4];
			load_matrices(f, b + n * 8 * pitch + k * 16);
#pragma unroll
			for (int m = 0; m < M; m++) {
				mma16816(c[m][n], a[m].a[k], f);
				mma16816(c[m][n + 1], a[m].a[k], f + 2);
			}
		}
}

// multiply adds a·b to c for the tile b [K,N].
template <int M, int K, int N>
static __device__ inline void multiply(
    float (&c)[M][N][4], const Left<uint16_t, K> (&a)[M], const uint16_t *b, int pitch) {
	int lane = threadIdx.x % 32;
	b += lane % 16 * pitch + lane / 16 * 8;
#pragma unroll
	for (int k = 0; k < K / 16; k++)
#pragma unroll
		for (int n = 0; n < N; n += 2) {
			uint32_t f[4];
			load_transposed(f, b + k * 16 * pitch + n * 8);
#pragma unroll
			for (int m = 0; m < M; m++) {
				mma16816(c[m][n], a[m].a[k], f);
				mma16816(c[m][n + 1], a[m].a[k], f + 2);
			}
		}
}

// add_products sequentially adds the four terms of x·y to c.
static __device__ inline float add_products(float c, float4 x, float4 y) {
	return fmaf(x.w, y.w, fmaf(x.z, y.z, fmaf(x.y, y.y, fmaf(x.x, y.x, c))));
}

template <int M, int K, int N>
static __device__ inline void multiply_rows(
    float (&c)[M][N][4], const Left<float, K> (&a)[M], const float *b, int pitch) {
	int g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
#pragma unroll 2
	for (int k = 0; k < K; k += 4)
#pragma unroll
		for (int m = 0; m < M; m++) {
			float4 x = *(const float4 *)(a[m].rows + g * a[m].pitch + k);
			float4 z = *(const float4 *)(a[m].rows + (g + 8) * a[m].pitch + k);
#pragma unroll
			for (int n = 0; n < N; n++)
#pragma unroll
				for (int i = 0; i < 2; i++) {
					float4 y = *(const float4 *)(b + (n * 8 + t * 2 + i) * pitch + k);
					c[m][n][i] = add_products(c[m][n][i], x, y);
					c[m][n][i + 2] = add_products(c[m][n][i + 2], z, y);
				}
		}
}

template <int M, int K, int N>
static __device__ inline void multiply(
    float (&c)[M][N][4], const Left<float, K> (&a)[M], const float *b, int pitch) {
	int g = threadIdx.x % 32 / 4, t = threadIdx.x % 4;
#pragma unroll 4
	for (int k = 0; k < K; k++)
#pragma unroll
		for (int m = 0; m < M; m++) {
			float x = a[m].rows[g * a[m].pitch + k], z = a[m].rows[(g + 8) * a[m].pitch + k];
#pragma unroll
			for (int n = 0; n < N; n++) {
				float2 y = *(const float2 *)(b + k * pitch + n * 8 + t * 2);
				c[m][n][0] = fmaf(x, y.x, c[m][n][0]);
				c[m][n][1] = fmaf(x, y.y, c[m][n][1]);
				c[m][n][2] = fmaf(z, y.x, c[m][n][2]);
				c[m][n][3] = fmaf(z, y.y, c[m][n][3]);
			}
		}
}

// Rows is a range of rows of a matrix.
struct Rows {
	Matrix m;
	int first, valid;
};

// stages returns the pipeline depth of the unfused kernels. Double-buffered float32 tiles would
// exceed the 64 KiB of shared memory on sm_75.
template <class T> static __device__ constexpr int stages() { return sizeof(T) == 2 ? 2 : 1; }

// pipeline calls fetch(step, buffer) and, once that copy is complete, compute(buffer) for each
// step. A buffer holds two tiles [64,64].
template <class T, class Fetch, class Compute>
static __device__ __forceinline__ void pipeline(T *shared, int steps, Fetch fetch, Compute compute) {
	const int STAGES = stages<T>(), SIZE = 2 * 64 * pitch<T>(64);
	fetch(0, shared);
	for (int step = 0; step < steps; step++) {
		await_copies();
		__syncthreads(); // This buffer has arrived, and any other is no longer in use.
		if (STAGES == 2 && step + 1 < steps) fetch(step + 1, shared + (step + 1) % 2 * SIZE);
		compute(shared + step % STAGES * SIZE);
		if (STAGES == 1 && step + 1 < steps) {
			__syncthreads();
			fetch(step + 1, shared);
		}
	}
}

// add_tile adds x·yᵀ to a warp's 16 rows of c [64,64]. All 4 warps must call it. `shared` holds two
// tiles [64,64] per pipeline stage and needs a barrier before reuse.
template <class T>
static __device__ inline void add_tile(float (&c)[1][8][4], T *shared, const Rows &x, const Rows &y) {
	const int PITCH = pitch<T>(64), SIZE = 64 * PITCH;
	auto fetch = [&](int step, T *to) {
		int col = step * 64, cols = min(x.m.cols - col, 64);
		load_tile<T, 64, 64, 128>(to, columns(x.m, col, cols), x.first, x.valid);
		load_tile<T, 64, 64, 128>(to + SIZE, columns(y.m, col, cols), y.first, y.valid);
	};
	pipeline(shared, (x.m.cols + 63) / 64, fetch, [&](const T *tile) {
		Left<T, 64> left[1];
		left[0].load(tile + threadIdx.x / 32 * 16 * PITCH, PITCH);
		multiply_rows(c, left, tile + SIZE, PITCH);
	});
}
