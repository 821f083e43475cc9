// Matmul with float64 accumulators for the prompt graphs. The product of two floats is exact in
// float64, so fusing does not change the result.

typedef double vd __attribute__((vector_size(4 * VL)));
typedef double vd_mem __attribute__((vector_size(4 * VL), aligned(8), may_alias));

typedef float half_vector __attribute__((vector_size(2 * VL), aligned(4), may_alias));

// narrow stores VL/2 floats.
INLINE void narrow(float *p, vd x) { *(half_vector *)p = CONVERT(x, half_vector); }

// widen loads VL/2 floats.
INLINE vd widen(const float *p) {
#if AVX512
	return (vd)_mm512_cvtps_pd(_mm256_loadu_ps(p));
#elif AVX2
	return (vd)_mm256_cvtps_pd(_mm_loadu_ps(p));
#else
	return CONVERT(*(const half_vector *)p, vd);
#endif
}

INLINE vd madd_double(double a, vd b, vd c) {
#if AVX512
	return (vd)_mm512_fmadd_pd(_mm512_set1_pd(a), (__m512d)b, (__m512d)c);
#elif AVX2
	return (vd)_mm256_fmadd_pd(_mm256_set1_pd(a), (__m256d)b, (__m256d)c);
#else
	return a * b + c;
#endif
}

// double_tile accumulates sums [DPT_DOUBLE_ROWS, VL] += a·b. It prefetches the next columns of b,
// and the next rows of the left operand at prefetch_at.
NOINLINE void double_tile(vd sums[][2], const double *a, long lda, const float *b, long ldb, long depth,
                          const float *prefetch_at) {
	enum { M = DPT_DOUBLE_ROWS, N = 2 };
	vd s[M][N];
	EACH_SUM(M, N) s[i][j] = sums[i][j];
	for (; depth > 0; depth--, a++, b += ldb, prefetch_at += M) {
		__builtin_prefetch(b + 32, 0, 2);
		__builtin_prefetch(prefetch_at, 0, 2);
		EACH_SUM(M, N) s[i][j] = madd_double(a[i * lda], widen(b + j * VL / 2), s[i][j]);
	}
	EACH_SUM(M, N) sums[i][j] = s[i][j];
}

static void matmul_double(float *c, const float *a, const float *b, long rows, long depth, long cols, double *left) {
	for (long first = 0; first < rows; first += DPT_DOUBLE_ROWS) {
		long n = min(DPT_DOUBLE_ROWS, rows - first);
		for (long i = 0; i < n * depth; i++) left[i] = a[i];
		memset(left + n * depth, 0, (DPT_DOUBLE_ROWS - n) * depth * sizeof *left);
		a += n * depth;
		EACH(cols) {
			// A partial vector extends into the following rows of b, so the last rows are copied.
			long k = depth;
			while (k > 0 && (k - 1) * cols + j + VL > depth * cols) k--;
			vd sums[DPT_DOUBLE_ROWS][2] = {0};
			double_tile(sums, left, depth, b + j, cols, k, a);
			float buffer[VL];
			for (; k < depth; k++) {
				storef(buffer, 0, VL, loadf(b + k * cols, j, m));
				double_tile(sums, left + k, depth, buffer, 0, 1, a);
			}
			for (long i = 0; i < n; i++) {
				float *to = c + (first + i) * cols + j;
				if (m == VL) {
					narrow(to, sums[i][0]);
					narrow(to + VL / 2, sums[i][1]);
					continue;
				}
				double sum[VL];
				memcpy(sum, sums[i], sizeof sum);
				for (long l = 0; l < m; l++) to[l] = (float)sum[l];
			}
		}
	}
}

// The operands of matmul_float64 are doubles, so its products are inexact and must not be fused.

enum { FLOAT64_ROWS = 4, FLOAT64_LANES = VL / 2 };

// float64_tile sets c [FLOAT64_ROWS, VL] = a·b. The rows of b and c have n elements.
INLINE void float64_tile(double *c, const double *a, long row_stride, long col_stride, const double *b, long depth,
                         long n) {
	enum { M = FLOAT64_ROWS, N = 2 };
	vd sums[M][N] = {0};
	for (; depth > 0; depth--, a += col_stride, b += n) {
		EACH_SUM(M, N) {
			vd product = a[i * row_stride] * *(const vd_mem *)(b + j * FLOAT64_LANES);
			sums[i][j] += product;
		}
	}
	EACH_SUM(M, N) *(vd_mem *)(c + i * n + j * FLOAT64_LANES) = sums[i][j];
}

static void matmul_float64(double *c, const double *a, long row_stride, long col_stride, const double *b, long m,
                           long k, long n) {
	long tiled_rows = m - m % FLOAT64_ROWS, tiled_cols = n - n % VL;
	for (long i = 0; i < tiled_rows; i += FLOAT64_ROWS)
		for (long j = 0; j < tiled_cols; j += VL)
			float64_tile(c + i * n + j, a + i * row_stride, row_stride, col_stride, b + j, k, n);

	// These are the elements outside the whole tiles.
	for (long i = 0; i < m; i++) {
		for (long j = i < tiled_rows ? tiled_cols : 0; j < n; j++) {
			double sum = 0;
			for (long l = 0; l < k; l++) {
				double product = a[i * row_stride + l * col_stride] * b[l * n + j];
				sum += product;
			}
			c[i * n + j] = sum;
		}
	}
}
