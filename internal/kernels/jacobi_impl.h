// This is Orthogonalize of host.go; jacobi.go explains the arithmetic. Each lane of a vector holds another
// matrix, because the sums within one matrix have a fixed order.

typedef int64_t matrix_mask __attribute__((vector_size(4 * VL)));

INLINE vd choose(matrix_mask m, vd yes, vd no) { return (vd)(((matrix_mask)yes & m) | ((matrix_mask)no & ~m)); }

INLINE vd magnitudes(vd x) { return (vd)((matrix_mask)x & INT64_MAX); }

INLINE vd square_roots(vd x) {
#if AVX512
	return (vd)_mm512_sqrt_pd((__m512d)x);
#elif AVX2
	return (vd)_mm256_sqrt_pd((__m256d)x);
#else
	for (int i = 0; i < FLOAT64_LANES; i++) x[i] = sqrt_double(x[i]);
	return x;
#endif
}

// rotate_rows reports whether any lane needed a rotation. The others keep their bits.
INLINE bool rotate_rows(vd_mem *x, vd_mem *y, long cols, long n) {
	vd xx = {}, yy = {}, xy = {};
	for (long i = 0; i < n; i++) {
		vd a = x[i], b = y[i], aa = a * a, bb = b * b, ab = a * b;
		xx += aa;
		yy += bb;
		xy += ab;
	}

	matrix_mask oblique = ~(matrix_mask)(magnitudes(xy) <= 1e-15 * square_roots(xx * yy));
	int64_t any = 0;
	for (int i = 0; i < FLOAT64_LANES; i++) any |= oblique[i];
	if (!any) return false;

	vd zeta = (yy - xx) / (2 * xy), t = 1 / (magnitudes(zeta) + square_roots(1 + zeta * zeta));
	t = choose((matrix_mask)(zeta < 0), -t, t);
	vd c = 1 / square_roots(1 + t * t), s = c * t;
	for (long i = 0; i < cols; i++) {
		vd a = x[i], b = y[i];
		x[i] = choose(oblique, c * a - s * b, a);
		y[i] = choose(oblique, s * a + c * b, b);
	}
	return true;
}

// The pairs with the same p+q have no row in common. Taking them together gives the result of the order by p
// and then q, and lets the CPU overlap their divisions and square roots.
static bool sweep_rows(vd_mem *a, long rows, long cols, long n) {
	bool rotated = false;
	for (long sum = 1; sum <= 2 * rows - 3; sum++)
		for (long p = sum < rows ? 0 : sum - rows + 1; p < sum - p; p++)
			rotated |= rotate_rows(a + p * cols, a + (sum - p) * cols, cols, n);
	return rotated;
}

// scratch has room for DPT_JACOBI_LANES matrices.
static void orthogonalize(double *stack, long count, long rows, long cols, long n, double *scratch) {
	static_assert(VL / 2 <= DPT_JACOBI_LANES);
	long size = rows * cols;
	for (; count > 0; count -= FLOAT64_LANES, stack += FLOAT64_LANES * size) {
		for (long l = 0; l < FLOAT64_LANES; l++)
			for (long i = 0; i < size; i++) scratch[i * FLOAT64_LANES + l] = l < count ? stack[l * size + i] : 0;

		for (int sweep = 0; sweep < DPT_JACOBI_SWEEPS; sweep++)
			if (!sweep_rows((vd_mem *)scratch, rows, cols, n)) break;

		for (long l = 0; l < min(count, FLOAT64_LANES); l++)
			for (long i = 0; i < size; i++) stack[l * size + i] = scratch[i * FLOAT64_LANES + l];
	}
}
