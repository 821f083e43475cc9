// Matrix products of the project's own: those that cublasLt is not for (one small product per head,
// sums over rows, odd shapes) and, where its bits depend on the number of rows, all.
//
// An element of a result is a sum over `depth` in a fixed order: 16 at a time in a tensor core for
// bfloat16, one by one for float32. It depends on the element's own row of a and b alone, and on
// no choice of tiles, alignment or launch.
#include "common.cuh"

// Product: c [rows,cols] = a·bᵀ for a [rows,depth] and b [cols,depth], or c += a·bᵀ. An operand that
// is turned is stored as its transpose, [depth,rows] or [depth,cols]. gridDim.y products of one shape
// are computed, each so many elements behind the last one in each matrix.
//
// Dynamic shared memory holds two tiles of each operand.
struct Product {
	Matrix c, a, b;
	int64_t c_step, a_step, b_step;
	int rows, cols, depth;
	int a_turned, b_turned, accumulate;
};

// moved is m from an element on, with so many rows and columns.
static __device__ inline Matrix moved(const Matrix &m, int64_t first, int rows, int cols) {
	return {(char *)m.p + first * (m.bf16 ? 2 : 4), rows, cols, m.ld, m.bf16};
}

// product_operand is an operand of a block, n rows of it from one on.
static __device__ inline Matrix product_operand(const Matrix &m, int64_t step, int row, int n, int depth, int turned) {
	int64_t first = blockIdx.y * step + (turned ? row : (int64_t)row * m.ld);
	return turned ? moved(m, first, depth, n) : moved(m, first, n, depth);
}

// ProductPart is a block's share: operands and result begin with its first elements.
struct ProductPart {
	Matrix c, a, b;
};

static __device__ inline ProductPart product_part(const Product &p, int tile) {
	// Blocks that run together share operands in the cache: they go down 8 tiles, then to the right.
	const int band = 8;
	int down = (p.rows + tile - 1) / tile, right = (p.cols + tile - 1) / tile;
	int first = blockIdx.x / (band * right) * band, i = blockIdx.x % (band * right);
	int height = min(down - first, band);
	int row = (first + i % height) * tile, col = i / height * tile;
	int rows = min(p.rows - row, tile), cols = min(p.cols - col, tile);
	return {
		moved(p.c, blockIdx.y * p.c_step + (int64_t)row * p.c.ld + col, rows, cols),
		product_operand(p.a, p.a_step, row, rows, p.depth, p.a_turned),
		product_operand(p.b, p.b_step, col, cols, p.depth, p.b_turned)};
}

// product_store writes two neighbours of c.
static __device__ inline void product_store(const Matrix &c, int row, int col, float x, float y, int accumulate) {
	if (row >= c.rows || col >= c.cols) return;
	bool both = col + 1 < c.cols;
	if (accumulate) {
		x += load(c, row, col);
		if (both) y += load(c, row, col + 1);
	}
	size_t i = (size_t)row * c.ld + col;
	if (both && c.bf16 && ((size_t)((uint16_t *)c.p + i) & 3) == 0) {
		*(uint32_t *)((uint16_t *)c.p + i) = pack_bf16(x, y);
		return;
	}
	if (both && !c.bf16 && ((size_t)((float *)c.p + i) & 7) == 0) {
		*(float2 *)((float *)c.p + i) = {x, y};
		return;
	}
	store(c, row, col, x);
	if (both) store(c, row, col + 1, y);
}

// plain reports whether m has chunks of 8 elements of the type only, at multiples of 16 bytes.
static __device__ inline bool plain(const Matrix &m, int bf16) {
	return m.bf16 == bf16 && m.cols % 8 == 0 && m.ld % 8 == 0 && aligned16(m.p);
}

// ---- bfloat16, in tensor cores

// Halves is an operand's tile in shared memory, 32 elements along depth: [TILE][32], or
// [32][TILE] where it is turned, as in the matrix. The gaps behind rows spread them over the banks.
template <int TILE> struct Halves {
	enum { PITCH = 32 + 8, TURNED_PITCH = TILE + 8 };
	uint16_t at[TILE * PITCH];
};

// fetch_halves starts to copy a tile from `depth` on, zeros outside of m. There are 2·TILE threads.
// Tiles of plain operands come in the background, until await_copies.
template <int TILE, bool PLAIN>
static __device__ inline void fetch_halves(Halves<TILE> &tile, const Matrix &m, int turned, int depth) {
#pragma unroll
	for (int i = 0; i < 2; i++) {
		int chunk = threadIdx.x + i * 2 * TILE; // of 8 neighbours
		int row = turned ? chunk / (TILE / 8) : chunk / 4, col = turned ? chunk % (TILE / 8) * 8 : chunk % 4 * 8;
		uint16_t *to = tile.at + row * (turned ? tile.TURNED_PITCH : tile.PITCH) + col;
		row += turned ? depth : 0, col += turned ? 0 : depth;
		if (PLAIN) {
			copy16(to, (const uint16_t *)m.p + (size_t)row * m.ld + col, row < m.rows && col < m.cols);
		} else {
			float v[8];
			load8(v, m, row, col, row < m.rows ? m.cols - col : 0);
			store8(to, v, 8);
		}
	}
}

// fragment loads four 8×8 matrices of a tile for mma16816. The lane's row of them begins at
// (row, depth); of a turned tile, its row along depth.
template <int TILE>
static __device__ inline void fragment(uint32_t *r, const Halves<TILE> &tile, int turned, int row, int depth) {
	if (turned) load_turned(r, tile.at + depth * tile.TURNED_PITCH + row);
	else load_matrices(r, tile.at + row * tile.PITCH + depth);
}

// multiply_bf16 computes a tile with 2·TILE threads. Warps share it in two rows, 32 columns each.
template <int TILE, bool PLAIN>
static __device__ inline void multiply_bf16(const Product &p, const ProductPart &part, Halves<TILE> *as,
	Halves<TILE> *bs) {
	int warp = threadIdx.x / 32, lane = threadIdx.x % 32;
	int row = warp % 2 * (TILE / 2), col = warp / 2 * 32;

	const int DOWN = TILE / 32; // a warp's mma tiles
	float sum[DOWN][4][4];
#pragma unroll
	for (int i = 0; i < DOWN; i++)
#pragma unroll
		for (int j = 0; j < 4; j++)
#pragma unroll
			for (int e = 0; e < 4; e++) sum[i][j][e] = 0;

	// Matrix n of a fragment lies `low` behind the first along one direction, `high` along the other.
	// Its rows are along depth where the operand is turned.
	int r = lane % 8, low = lane / 8 % 2 * 8, high = lane / 16 * 8;
	int a_row = row + low + (p.a_turned ? 0 : r), a_depth = high + (p.a_turned ? r : 0);
	int b_row = col + high + (p.b_turned ? 0 : r), b_depth = low + (p.b_turned ? r : 0);

	fetch_halves<TILE, PLAIN>(as[0], part.a, p.a_turned, 0);
	fetch_halves<TILE, PLAIN>(bs[0], part.b, p.b_turned, 0);
	for (int k = 0, now = 0; k < p.depth; k += 32, now ^= 1) {
		await_copies();
		__syncthreads(); // the tiles are there, and nobody reads the last ones any more
		if (k + 32 < p.depth) {
			fetch_halves<TILE, PLAIN>(as[now ^ 1], part.a, p.a_turned, k + 32);
			fetch_halves<TILE, PLAIN>(bs[now ^ 1], part.b, p.b_turned, k + 32);
		}
#pragma unroll
		for (int step = 0; step < 32; step += 16) {
			uint32_t a[DOWN][4], b[2][4];
#pragma unroll
			for (int i = 0; i < DOWN; i++) fragment(a[i], as[now], p.a_turned, a_row + i * 16, a_depth + step);
#pragma unroll
			for (int j = 0; j < 2; j++) fragment(b[j], bs[now], p.b_turned, b_row + j * 16, b_depth + step);
#pragma unroll
			for (int i = 0; i < DOWN; i++)
#pragma unroll
				for (int j = 0; j < 4; j++) mma16816(sum[i][j], a[i], b[j / 2] + j % 2 * 2);
		}
	}
	await_copies();
#pragma unroll
	for (int i = 0; i < DOWN; i++)
#pragma unroll
		for (int j = 0; j < 4; j++)
#pragma unroll
			for (int e = 0; e < 2; e++)
				product_store(part.c, row + i * 16 + lane / 4 + e * 8, col + j * 8 + lane % 4 * 2, sum[i][j][2 * e],
					sum[i][j][2 * e + 1], p.accumulate);
}

template <int TILE> static __device__ inline void product_bf16(const Product &p) {
	DYNAMIC_SHARED(Halves<TILE>, as);
	Halves<TILE> *bs = as + 2;
	ProductPart part = product_part(p, TILE);
	if (TILE == 128 || (plain(part.a, 1) && plain(part.b, 1))) multiply_bf16<TILE, true>(p, part, as, bs);
	else multiply_bf16<TILE, false>(p, part, as, bs);
}

KERNEL(product_bf16_128, Product, 256) { product_bf16<128>(a); } // of plain operands
KERNEL(product_bf16_64, Product, 128) { product_bf16<64>(a); }

// ---- float32

// Floats is an operand's tile in shared memory, 16 elements along depth. Rows of the operand are
// neighbours.
template <int TILE> struct Floats {
	float at[16][TILE + 4];
};

// fetch_floats reads a thread's 8 elements of an operand's next tile; put_floats puts them into shared
// memory.
template <int TILE, bool PLAIN>
static __device__ inline void fetch_floats(float *v, const Matrix &m, int turned, int depth) {
	int t = threadIdx.x;
	int row = turned ? depth + t % 16 : t % TILE, col = turned ? t / 16 * 8 : depth + t / TILE * 8;
	if (PLAIN) {
		float4 low = {0, 0, 0, 0}, high = {0, 0, 0, 0};
		if (row < m.rows && col < m.cols) {
			const float4 *p = (const float4 *)((const float *)m.p + (size_t)row * m.ld + col);
			low = p[0], high = p[1];
		}
		v[0] = low.x, v[1] = low.y, v[2] = low.z, v[3] = low.w;
		v[4] = high.x, v[5] = high.y, v[6] = high.z, v[7] = high.w;
		return;
	}
	load8(v, m, row, col, row < m.rows ? m.cols - col : 0);
}

template <int TILE>
static __device__ inline void put_floats(Floats<TILE> &tile, const float *v, int turned) {
	int t = threadIdx.x;
#pragma unroll
	for (int i = 0; i < 8; i++) {
		if (turned) tile.at[t % 16][t / 16 * 8 + i] = v[i];
		else tile.at[t / TILE * 8 + i][t % TILE] = v[i];
	}
}

// multiply_f32 computes a tile with 2·TILE threads, 8 rows of TILE/16 elements each: fours of
// neighbours that are 64 columns apart.
template <int TILE, bool PLAIN>
static __device__ inline void multiply_f32(const Product &p, const ProductPart &part, Floats<TILE> *as,
	Floats<TILE> *bs) {
	int row = threadIdx.x / 16 * 8, col = threadIdx.x % 16 * 4;

	const int ACROSS = TILE / 16;
	float sum[8][ACROSS];
#pragma unroll
	for (int i = 0; i < 8; i++)
#pragma unroll
		for (int j = 0; j < ACROSS; j++) sum[i][j] = 0;

	float av[8], bv[8];
	fetch_floats<TILE, PLAIN>(av, part.a, p.a_turned, 0);
	fetch_floats<TILE, PLAIN>(bv, part.b, p.b_turned, 0);
	for (int k = 0, now = 0; k < p.depth; k += 16, now ^= 1) {
		put_floats<TILE>(as[now], av, p.a_turned);
		put_floats<TILE>(bs[now], bv, p.b_turned);
		__syncthreads();
		if (k + 16 < p.depth) {
			fetch_floats<TILE, PLAIN>(av, part.a, p.a_turned, k + 16);
			fetch_floats<TILE, PLAIN>(bv, part.b, p.b_turned, k + 16);
		}
#pragma unroll
		for (int l = 0; l < 16; l++) {
			float x[8], y[ACROSS];
#pragma unroll
			for (int i = 0; i < 8; i++) x[i] = as[now].at[l][row + i];
#pragma unroll
			for (int j = 0; j < ACROSS; j++) y[j] = bs[now].at[l][col + j / 4 * 64 + j % 4];
#pragma unroll
			for (int i = 0; i < 8; i++)
#pragma unroll
				for (int j = 0; j < ACROSS; j++) sum[i][j] = fmaf(x[i], y[j], sum[i][j]);
		}
	}
#pragma unroll
	for (int i = 0; i < 8; i++)
#pragma unroll
		for (int j = 0; j < ACROSS; j += 2)
			product_store(part.c, row + i, col + j / 4 * 64 + j % 4, sum[i][j], sum[i][j + 1], p.accumulate);
}

template <int TILE> static __device__ inline void product_f32(const Product &p) {
	DYNAMIC_SHARED(Floats<TILE>, as);
	Floats<TILE> *bs = as + 2;
	ProductPart part = product_part(p, TILE);
	if (TILE == 128 || (plain(part.a, 0) && plain(part.b, 0))) multiply_f32<TILE, true>(p, part, as, bs);
	else multiply_f32<TILE, false>(p, part, as, bs);
}

KERNEL(product_f32_128, Product, 256) { product_f32<128>(a); } // of plain operands
KERNEL(product_f32_64, Product, 128) { product_f32<64>(a); }
