// Native matmul with packed weights, included by kernels_impl.h.
//
// Weights are stored in panels of PANEL columns (see dpt_layout). A tile of TALL rows by one panel
// accumulates in registers. The reduction is hierarchical for accuracy: BLOCK steps per block,
// GROUP blocks per group, then all groups. (A naive float32 sum of 32,128 terms has a relative
// error of 4e-6.) Each element depends only on its row and column.
//
// Each step issues 24 FMAs for 10 loads with AVX-512, and 12 for 8 with AVX2, which keeps two
// vector units busy.

#if defined(__x86_64__) && VL >= 8

#define TALL 6
#define VECTORS (VL == 16 ? 4 : 2) // vectors per panel row
#define PANEL (VECTORS * VL)
#define BLOCK 128
#define GROUP (16 * BLOCK)

// broadcast_word fills a vector with the word at p.
INLINE vf broadcast_word(const char *p) {
	int word;
	memcpy(&word, p, 4);
#if VL == 16
	vf a = (vf)_mm512_set1_epi32(word);
	__asm__("" : "+v"(a)); // Force a single load that all FMAs share.
#else
	vf a = (vf)_mm256_set1_epi32(word);
#endif
	return a;
}

// dense_add adds the sums of M rows at t.
INLINE void dense_add(const int M, vf s[TALL][VECTORS], float t[TALL][PANEL]) {
	UNROLL
	for (int i = 0; i < M; i++) {
		UNROLL
		for (int j = 0; j < VECTORS; j++) s[i][j] += loadf(t[i], j * VL, VL);
	}
}

// dense_keep stores the sums of M rows at t.
INLINE void dense_keep(const int M, vf s[TALL][VECTORS], float t[TALL][PANEL]) {
	UNROLL
	for (int i = 0; i < M; i++) {
		UNROLL
		for (int j = 0; j < VECTORS; j++) storef(t[i], j * VL, VL, s[i][j]);
	}
}

// dense_store writes, or adds, M rows of sums, n columns of them.
INLINE void dense_store(const int M, vf s[TALL][VECTORS], const dpt_mat *y, long n, int add) {
	if (n == PANEL) {
		UNROLL
		for (int i = 0; i < M; i++) {
			row out = at(y, i, 0);
			UNROLL
			for (int j = 0; j < VECTORS; j++) store(out, j * VL, VL, add ? load(out, j * VL, VL) + s[i][j] : s[i][j]);
		}
		return;
	}
	float t[TALL][PANEL];
	dense_keep(M, s, t);
	for (int i = 0; i < M; i++) {
		row out = at(y, i, 0);
		EACH(n) store(out, j, m, add ? load(out, j, m) + loadf(t[i], j, m) : loadf(t[i], j, m));
	}
}

// dense_tile multiplies M rows of x, of `depth` words and `step` bytes apart, with the panel at w.
INLINE void dense_tile(const int M, const int paired, long depth, const char *x, long step, const float *w, const dpt_mat *y, long n, int add) {
	vf s[TALL][VECTORS];
	float blocks[TALL][PANEL] = {0}, groups[TALL][PANEL] = {0}; // partial sums of completed blocks and groups
	for (long k = 0;;) {
		long start = k, end = least(k + BLOCK, depth);
		UNROLL
		for (int i = 0; i < M; i++) {
			UNROLL
			for (int j = 0; j < VECTORS; j++) s[i][j] = splat(0);
		}
		for (; k < end; k++, x += 4, w += PANEL) {
			vf b[VECTORS];
			UNROLL
			for (int j = 0; j < VECTORS; j++) b[j] = loadf(w, j * VL, VL);
			UNROLL
			for (int i = 0; i < M; i++) {
				vf a = broadcast_word(x + i * step);
				UNROLL
				for (int j = 0; j < VECTORS; j++) {
#if HAVE_DPBF16
					if (paired) {
						s[i][j] = (vf)_mm512_dpbf16_ps((__m512)s[i][j], (__m512bh)a, (__m512bh)b[j]);
						continue;
					}
#endif
					s[i][j] += a * b[j];
				}
			}
		}
		if (start % GROUP) dense_add(M, s, blocks);
		if (k < depth && k % GROUP) {
			dense_keep(M, s, blocks);
			continue;
		}
		if (start >= GROUP) dense_add(M, s, groups);
		if (k == depth) break;
		dense_keep(M, s, groups);
	}
	dense_store(M, s, y, n, add);
}

#define FROZEN_TILE(name, M, paired)                                                                                                   \
	static __attribute__((noinline)) void name(long depth, const char *x, long step, const float *w, const dpt_mat *y, long n, int add) { \
		dense_tile(M, paired, depth, x, step, w, y, n, add);                                                                   \
	}

// DENSE_MATMUL defines a matmul over `rows` rows starting at `from`, and `cols` columns.
#define DENSE_MATMUL(name, paired)                                                                                              \
	FROZEN_TILE(name##_1, 1, paired)                                                                                  \
	FROZEN_TILE(name##_2, 2, paired)                                                                                  \
	FROZEN_TILE(name##_3, 3, paired)                                                                                  \
	FROZEN_TILE(name##_4, 4, paired)                                                                                  \
	FROZEN_TILE(name##_5, 5, paired)                                                                                  \
	FROZEN_TILE(name##_6, 6, paired)                                                                                  \
	static void name(const dpt_matmul *p, long from, long rows, long cols) {                                         \
		static void (*const tiles[])(long, const char *, long, const float *, const dpt_mat *, long, int) = {     \
			NULL, name##_1, name##_2, name##_3, name##_4, name##_5, name##_6};                                \
		long step = p->x.ld * (paired ? 2 : 4), depth = paired ? (p->k + 1) / 2 : p->k;                           \
		const float *w = p->w;                                                                                    \
		for (long j = 0; j < cols; j += PANEL, w += depth * PANEL)                                                \
			for (long i = from, m; i < from + rows; i += m) {                                                 \
				dpt_mat y = {at(&p->y, i, j).p, p->y.ld, p->y.dt};                                        \
				m = least(TALL, from + rows - i);                                                         \
				tiles[m](depth, at(&p->x, i, 0).p, step, w, &y, least(PANEL, cols - j), p->add);          \
			}                                                                                                 \
	}

DENSE_MATMUL(dense_f32, 0)
#include "sparse_impl.h"
#if HAVE_DPBF16
DENSE_MATMUL(dense_bf16, 1)
static void matmul_bf16(const dpt_matmul *p, long rows, long cols) { dense_bf16(p, 0, rows, cols); }
#define MATMULS {matmul_f32, matmul_bf16}
#else
#define MATMULS {matmul_f32}
#endif

#else
#define PANEL 0
#define MATMULS {0}
#endif
