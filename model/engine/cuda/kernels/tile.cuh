// Tiles: blocks of matrices in shared memory, and products of them by a warp.
//
// T is the element type of both operands: uint16_t for bfloat16, which tensor cores multiply, 16
// products at a time, or float, with one fmaf after the other. Sums are float32, and each is of one
// row of the left operand with one of the right one's, in order: a row's bits do not depend on the
// others of its tile.
#pragma once
#include "common.cuh"

// pitch is the length of a tile's rows in elements. The 16 bytes more than the columns need spread
// the rows over the banks of shared memory.
template <class T> static __device__ constexpr int pitch(int cols) { return cols + 16 / (int)sizeof(T); }

// columns is m's part of so many columns from `first` on.
static __device__ inline Matrix columns(const Matrix &m, int first, int cols) {
	return {(char *)m.p + (int64_t)first * (m.bf16 ? 2 : 4), m.rows, cols, m.ld, m.bf16};
}

// moves_whole reports whether m has the type T, and 16 bytes at a time may be moved.
template <class T> static __device__ inline bool moves_whole(const Matrix &m) {
	return m.bf16 == (sizeof(T) == 2) && (((size_t)m.p | m.ld * sizeof(T) | m.cols * sizeof(T)) & 15) == 0;
}

static __device__ inline void set(float *to, float x) { *to = x; }
static __device__ inline void set(uint16_t *to, float x) { *to = to_bf16(x); }
static __device__ inline float value(float x) { return x; }
static __device__ inline float value(uint16_t x) { return from_bf16(x); }

// load_tile begins to copy rows of m, from `first` on, to a tile [ROWS,COLS]. What lies beyond
// `exist` rows or m's columns becomes 0. The tile is there after await_copies and a barrier.
template <class T, int ROWS, int COLS, int THREADS>
static __device__ inline void load_tile(T *tile, const Matrix &m, int first, int exist) {
	const int EACH = 16 / sizeof(T), ACROSS = COLS / EACH, DOWN = THREADS / ACROSS;
	int row = threadIdx.x / ACROSS, col = threadIdx.x % ACROSS * EACH;
	T *to = tile + row * pitch<T>(COLS) + col;
	bool whole = moves_whole<T>(m);
	if (whole && exist >= ROWS && m.cols == COLS) { // most tiles
		const T *from = (const T *)m.p + (size_t)(first + row) * m.ld + col;
#pragma unroll
		for (int i = 0; i < ROWS; i += DOWN, from += (int64_t)DOWN * m.ld) copy16(to + i * pitch<T>(COLS), from, true);
		return;
	}
#pragma unroll 1
	for (; row < ROWS; row += DOWN, to += DOWN * pitch<T>(COLS)) {
		if (whole) {
			bool exists = row < exist && col < m.cols;
			copy16(to, exists ? (const T *)m.p + (size_t)(first + row) * m.ld + col : (const T *)m.p, exists);
			continue;
		}
#pragma unroll 1
		for (int j = 0; j < EACH; j++) set(to + j, row < exist && col + j < m.cols ? load(m, first + row, col + j) : 0);
	}
}

// store_rows copies a warp's 16 rows of a tile […,COLS] to m, from row `first` on, as far as they
// exist.
template <class T, int COLS>
static __device__ inline void store_rows(const Matrix &m, int first, int exist, const T *rows) {
	const int EACH = 16 / sizeof(T), ACROSS = COLS / EACH;
	bool whole = moves_whole<T>(m);
	for (int i = threadIdx.x % 32; i < 16 * ACROSS; i += 32) {
		int row = i / ACROSS, col = i % ACROSS * EACH;
		if (row >= exist) break;
		const T *from = rows + row * pitch<T>(COLS) + col;
		if (whole) {
			if (col < m.cols) *(uint4 *)((T *)m.p + (size_t)(first + row) * m.ld + col) = *(const uint4 *)from;
			continue;
		}
		for (int j = 0; j < EACH && col + j < m.cols; j++) store(m, first + row, col + j, value(from[j]));
	}
}

// A warp holds a result [16,N] in N/8 groups of 8 columns, each spread as mma16816's d: lane 4g+t
// has columns 2t and 2t+1 of row g in c[n][0] and c[n][1], and of row g+8 in c[n][2] and c[n][3].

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

// Left is the left operand [16,K] of a warp's products.
template <class T, int K> struct Left;

template <int K> struct Left<uint16_t, K> {
	uint32_t a[K / 16][4];

	// load takes 16 rows of a tile.
	__device__ void load(const uint16_t *rows, int pitch) {
		int lane = threadIdx.x % 32;
		rows += lane % 16 * pitch + lane / 16 * 8;
#pragma unroll
		for (int k = 0; k < K / 16; k++) load_matrices(a[k], rows + k * 16);
	}

	// load_turned takes 16 columns of a tile [K,…], which become rows. `room` is for float32.
	__device__ void load_turned(const uint16_t *columns, int pitch, uint16_t *room) {
		int lane = threadIdx.x % 32;
		columns += (lane / 16 * 8 + lane % 8) * pitch + lane / 8 % 2 * 8;
#pragma unroll
		for (int k = 0; k < K / 16; k++) ::load_turned(a[k], columns + k * 16 * pitch);
	}

	// take makes an earlier product the operand.
	__device__ void take(const float (&c)[K / 8][4], uint16_t *room) {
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

	// `room` is the warp's, 16 rows of K+4.
	__device__ void load_turned(const float *columns, int pitch, float *room) {
		__syncwarp(); // others may still read what is there
		for (int i = threadIdx.x % 32; i < 16 * K; i += 32)
			room[i % 16 * (K + 4) + i / 16] = columns[i / 16 * pitch + i % 16];
		__syncwarp();
		load(room, K + 4);
	}

	__device__ void take(const float (&c)[K / 8][4], float *room) {
		__syncwarp();
		put_rows(room, K + 4, c);
		__syncwarp();
		load(room, K + 4);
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
			load_turned(f, b + k * 16 * pitch + n * 8);
#pragma unroll
			for (int m = 0; m < M; m++) {
				mma16816(c[m][n], a[m].a[k], f);
				mma16816(c[m][n + 1], a[m].a[k], f + 2);
			}
		}
}

// add_products adds x·y of four neighbours along K to c, one after the other.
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

// Rows are some of a matrix.
struct Rows {
	Matrix m;
	int first, exist;
};

// add_tile adds x·yᵀ to a warp's 16 rows of c [64,64], for rows of x and of y that exist from
// `first` ones on, over all of their columns. 4 warps call it; `shared` holds 4 tiles [64,64]. A
// barrier is due before it is used again.
template <class T>
static __device__ inline void add_tile(float (&c)[1][8][4], T *shared, const Rows &x, const Rows &y) {
	const int PITCH = pitch<T>(64), SIZE = 64 * PITCH;
	auto fetch = [&](int col, T *to) {
		int cols = min(x.m.cols - col, 64);
		load_tile<T, 64, 64, 128>(to, columns(x.m, col, cols), x.first, x.exist);
		load_tile<T, 64, 64, 128>(to + SIZE, columns(y.m, col, cols), y.first, y.exist);
	};
	fetch(0, shared);
	for (int col = 0, now = 0; col < x.m.cols; col += 64, now ^= 1) {
		await_copies();
		__syncthreads(); // this pair is there, and nobody reads the other
		if (col + 64 < x.m.cols) fetch(col + 64, shared + (now ^ 1) * 2 * SIZE);
		const T *tile = shared + now * 2 * SIZE;
		Left<T, 64> left[1];
		left[0].load(tile + threadIdx.x / 32 * 16 * PITCH, PITCH);
		multiply_rows(c, left, tile + SIZE, PITCH);
	}
}
