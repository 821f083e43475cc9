// Matmul of sparse rows with packed weights, included by native_impl.h.
//
// About 95% of the ReLU outputs of a trained T5 are zero, so sparse float32 rows are converted to
// lists of nonzeros. That choice and the summation order depend only on the row.
//
// The resulting weight accesses are irregular. Each span of SPAN weight rows is therefore applied
// to all sparse rows while it is cached, and the next span is prefetched.

#define LISTED 16384   // maximum nonzeros per batch
#define LISTED_ROWS 96 // maximum rows per batch
#define LISTED_SHARE 8 // a row is sparse if at most 1/LISTED_SHARE of it is nonzero
#define SPAN 1024
#define SPANS 64 // maximum spans per row
#define CHAINS 4 // independent accumulators per element, to hide FMA latency

// nonzero is an element of a sparse row with its index.
typedef struct {
	uint32_t at;
	float x;
} nonzero;

// list_row collects the nonzeros of a row and sets ends[i] to the count in its first i+1 spans. It
// returns the total, or -1 if the row is too dense or the list is full.
static long list_row(nonzero *list, long room, int ends[SPANS], const float *x, long depth) {
	if (depth > SPAN * SPANS) return -1;
	long n = 0;
	room = least(room, depth / LISTED_SHARE);
	for (long k = 0; k < depth; k += VL) {
		vf v = loadf(x, k, least(VL, depth - k));
#if VL == 16
		unsigned bits = _mm512_cmp_ps_mask((__m512)v, _mm512_setzero_ps(), _CMP_NEQ_UQ);
#else
		unsigned bits = _mm256_movemask_ps(_mm256_cmp_ps((__m256)v, _mm256_setzero_ps(), _CMP_NEQ_UQ));
#endif
		if (n + __builtin_popcount(bits) > least(room, k / LISTED_SHARE + 32)) return -1;
		for (; bits; bits &= bits - 1) {
			long at = k + __builtin_ctz(bits);
			list[n++] = (nonzero){(uint32_t)at, x[at]};
		}
		ends[k / SPAN] = n;
	}
	return n;
}

// add_listed accumulates n nonzeros times the panel at w into sums.
INLINE void add_listed(float sums[PANEL], const nonzero *list, long n, const float *w) {
	vf s[CHAINS][VECTORS];
	UNROLL
	for (int c = 0; c < CHAINS; c++) {
		UNROLL
		for (int j = 0; j < VECTORS; j++) s[c][j] = c == 0 ? loadf(sums, j * VL, VL) : splat(0);
	}
	for (; n >= CHAINS; n -= CHAINS, list += CHAINS) {
		UNROLL
		for (int c = 0; c < CHAINS; c++) {
			UNROLL
			for (int j = 0; j < VECTORS; j++) s[c][j] += splat(list[c].x) * loadf(w + (long)list[c].at * PANEL, j * VL, VL);
		}
	}
	for (; n > 0; n--, list++) {
		UNROLL
		for (int j = 0; j < VECTORS; j++) s[0][j] += splat(list->x) * loadf(w + (long)list->at * PANEL, j * VL, VL);
	}
	UNROLL
	for (int j = 0; j < VECTORS; j++) storef(sums, j * VL, VL, (s[0][j] + s[1][j]) + (s[2][j] + s[3][j]));
}

// fetch prefetches the i-th of n slices of the memory at p.
INLINE void fetch(const float *p, long bytes, long i, long n) {
	for (long line = i * bytes / 64 / n; line < (i + 1) * bytes / 64 / n; line++) __builtin_prefetch((const char *)p + 64 * line, 0, 2);
}

// sparse_f32 multiplies n rows starting at `from`. The nonzeros of row i begin at start[i].
static void sparse_f32(const dpt_matmul *p, long from, long n, long cols, const nonzero *list, const long *start, int ends[][SPANS]) {
	const float *w = p->w;
	for (long j = 0; j < cols; j += PANEL, w += p->k * PANEL) {
		float sums[LISTED_ROWS][PANEL];
		memset(sums, 0, n * sizeof *sums);
		for (long span = 0; span * SPAN < p->k; span++) {
			long end = least((span + 1) * SPAN, p->k);
			for (long i = 0; i < n; i++) {
				long first = span == 0 ? 0 : ends[i][span - 1];
				fetch(w + end * PANEL, 4 * SPAN * PANEL, i, n);
				add_listed(sums[i], list + start[i] + first, ends[i][span] - first, w);
			}
		}
		for (long i = 0; i < n; i++) {
			row y = at(&p->y, from + i, j);
			for (long c = 0, wide = least(PANEL, cols - j); c < wide; c += VL) {
				long m = least(VL, wide - c);
				vf s = loadf(sums[i], c, m);
				store(y, c, m, p->add ? load(y, c, m) + s : s);
			}
		}
	}
}

// matmul_f32 dispatches each row to sparse_f32 or dense_f32.
static void matmul_f32(const dpt_matmul *p, long rows, long cols) {
	nonzero list[LISTED];
	int ends[LISTED_ROWS][SPANS];
	long start[LISTED_ROWS + 1] = {0};
	for (long i = 0, n; i < rows; i += n) {
		for (n = 0; n < LISTED_ROWS && i + n < rows; n++) {
			long count = list_row(list + start[n], LISTED - start[n], ends[n], at(&p->x, i + n, 0).p, p->k);
			if (count < 0) break;
			start[n + 1] = start[n] + count;
		}
		if (n > 0) {
			sparse_f32(p, i, n, cols, list, start, ends);
			continue;
		}
		for (n = 1; i + n < rows && list_row(list, LISTED, ends[0], at(&p->x, i + n, 0).p, p->k) < 0;) n++;
		dense_f32(p, i, n, cols);
	}
}
