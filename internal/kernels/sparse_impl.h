// Matmuls that skip the zeros of a ReLU.
//
// Most ReLU outputs of a trained T5 are zero. The nonzeros of a batch of rows are sorted by column,
// so only the needed weights are read, once, while STRIP columns of the dense operand stay in the
// cache. Whether a row is sparse, and its summation order, depend only on that row.

#define STRIP 64
#define SPARSE_DEPTH 16384   // the longest sparse row
#define SPARSE_TERMS 512     // maximum nonzeros per row, which bounds the rounding error
#define SPARSE_SHARE 6       // at most 1/SPARSE_SHARE of a sparse row is nonzero
#define PREFETCH_DISTANCE 24 // prefetch distance in list entries
#define DOTS 4096            // dot products in progress at a time

// nonzero is an element of a batch. Its position is stored as two offsets in floats.
typedef struct {
	uint32_t weights; // column · NR
	uint32_t strip;   // row · STRIP
	float x;
} nonzero;

// matmul_memory is the scratch memory of a matmul. It is too large for the stacks of some platforms.
typedef struct {
	dense_memory dense;
	float strip[DPT_MATMUL_ROWS * STRIP];
	row_sum dots[DOTS];
	uint32_t offsets[SPARSE_DEPTH + 1];
	nonzero listed[DPT_MATMUL_ROWS * SPARSE_TERMS], sorted[DPT_MATMUL_ROWS * SPARSE_TERMS + PREFETCH_DISTANCE];
} matmul_memory;

// too_dense reports whether a row has too many nonzeros, n, in its first `seen` columns.
INLINE int too_dense(long n, long seen, long depth) {
	return depth < 64 || depth > SPARSE_DEPTH || n > SPARSE_TERMS || n * SPARSE_SHARE > min(depth, seen + 192);
}

// nonzero_bits has a bit set for each nonzero among n ≤ 64 floats.
INLINE uint64_t nonzero_bits(const float *x, const long n) {
	uint64_t bits = 0;
	for (int j = 0; j < 64; j += 16) __builtin_prefetch(x + 512 + j);
	EACH(n) bits |= (uint64_t)lane_bits(loadf(x, j, m) != 0.0f) << j;
	return bits;
}

// list_row lists the nonzeros of row i of a batch and returns their number, or -1 if it is dense.
static long list_row(nonzero *list, long i, const float *x, long depth) {
	long n = 0;
	for (long k = 0; k < depth; k += 64) {
		uint64_t bits = depth - k >= 64 ? nonzero_bits(x + k, 64) : nonzero_bits(x + k, depth - k);
		if (too_dense(n + __builtin_popcountll(bits), k + 64, depth)) return -1;
		for (; bits; bits &= bits - 1) {
			long col = k + __builtin_ctzll(bits);
			list[n++] = (nonzero){col * NR, i * STRIP, x[col]};
		}
	}
	return n;
}

// list_mask is list_row for row `first` + i of a mask. If list is NULL, it only counts.
static long list_mask(nonzero *list, const dpt_masked *p, long first, long i) {
	long n = 0;
	for (long k = 0; k < p->in; k += 64) {
		uint64_t bits;
		memcpy(&bits, p->needed.p + (first + i) * p->needed.ld + k / 8, 8);
		if (p->in - k < 64) bits &= (1ull << (p->in - k)) - 1;
		n += __builtin_popcountll(bits);
		if (too_dense(n, p->in, p->in)) return -1;
		for (; list && bits; bits &= bits - 1) *list++ = (nonzero){(k + __builtin_ctzll(bits)) * NR, i * STRIP, 0};
	}
	return n;
}

// sort_nonzeros is a counting sort of n listed nonzeros by column.
static void sort_nonzeros(matmul_memory *x, long n, long depth) {
	memset(x->offsets, 0, (depth + 1) * sizeof *x->offsets);
	for (long i = 0; i < n; i++) x->offsets[x->listed[i].weights / NR + 1]++;
	for (long k = 0; k < depth; k++) x->offsets[k + 1] += x->offsets[k];
	for (long i = 0; i < n; i++) x->sorted[x->offsets[x->listed[i].weights / NR]++] = x->listed[i];
	memset(x->sorted + n, 0, PREFETCH_DISTANCE * sizeof *x->sorted);
}

// column is the address of column j of packed weights with `depth` words per column.
INLINE const float *column(const float *w, long depth, unsigned long j) { return w + j / NR * depth * NR + j % NR; }

// weight_row is the address of the row of w that a nonzero multiplies.
INLINE const float *weight_row(const float *w, nonzero e, const int dt) {
	return w + (dt == DPT_BF16 ? e.weights / (2 * NR) * NR : e.weights);
}

// load_weights loads VL columns of that row, starting at column j.
INLINE vf load_weights(const float *w, long depth, nonzero e, int j, const int dt) {
	vf v = loadf(column(weight_row(w, e, dt), depth, j), 0, VL);
	return dt == DPT_BF16 ? unpair(v, e.weights / NR % 2) : v;
}

INLINE void prefetch_strip(const float *w, long depth) {
	for (int j = 0; j < STRIP; j += 16) __builtin_prefetch(column(w, depth, j), 0, 2);
}

// add_strip adds the product of n nonzeros and `cols` columns of w to x->strip.
INLINE void add_strip(matmul_memory *x, long n, const float *w, long depth, const long cols, const int dt) {
	for (long i = 0; i < n; i++) {
		nonzero e = x->sorted[i];
		float *sums = x->strip + e.strip;
		prefetch_strip(weight_row(w, x->sorted[i + PREFETCH_DISTANCE], dt), depth);
		UNROLL
		for (int j = 0; j < STRIP; j += VL)
			if (j < cols) storef(sums, j, VL, madd(splat(e.x), load_weights(w, depth, e, j, dt), loadf(sums, j, VL)));
	}
}

// sparse multiplies the given rows, whose n nonzeros are listed.
static void sparse(const dpt_matmul *p, const long *index, long rows, long n, long cols) {
	matmul_memory *x = p->scratch;
	long depth = panel_words(p->k, p->dt);
	sort_nonzeros(x, n, p->k);
	for (long j = 0; j < cols; j += STRIP) {
		memset(x->strip, 0, 4 * rows * STRIP);
		if (cols - j >= STRIP && p->dt == DPT_F32)
			add_strip(x, n, column(p->w, depth, j), depth, STRIP, DPT_F32);
		else
			add_strip(x, n, column(p->w, depth, j), depth, cols - j, p->dt);
		for (long i = 0; i < rows; i++)
			store_sums(at(&p->y, index[i], j), x->strip + i * STRIP, min(STRIP, cols - j), p->add);
	}
}

// matmul_f32 dispatches each row to sparse or dense. Listing does not pay off for narrow weights.
static void matmul_f32(const dpt_matmul *p, long rows, long cols) {
	matmul_memory *x = p->scratch;
	long index[DPT_MATMUL_ROWS], batch = 0, listed = 0;
	long from = 0, to = 0; // the current run of dense rows
	for (long i = 0; i < rows; i++) {
		long n = p->n < STRIP ? -1 : list_row(x->listed + listed, batch, at(&p->x, i, 0).p, p->k);
		if (n >= 0) {
			index[batch++] = i;
			listed += n;
			continue;
		}
		// A run may include sparse rows only if their results overwrite it.
		if (from == to || i - to >= (p->add ? 1 : DPT_DENSE_GAP)) {
			dense(tiles_f32, p, from, to, cols, &x->dense);
			from = i;
		}
		to = i + 1;
	}
	dense(tiles_f32, p, from, to, cols, &x->dense);
	if (batch) sparse(p, index, batch, listed, cols);
}

// dot_strip adds `cols` terms to each of n dot products of x->strip and w.
INLINE void dot_strip(matmul_memory *x, const nonzero *list, long n, const float *w, long depth, const long cols,
                      const int dt) {
	for (long i = 0; i < n; i++) {
		row_sum s = x->dots[i];
		const float *dy = x->strip + list[i].strip;
		prefetch_strip(weight_row(w, list[i + PREFETCH_DISTANCE], dt), depth);
		UNROLL
		for (int j = 0; j < STRIP; j += VL)
			if (j < cols) sum_madd(&s, loadf(dy, j, VL), load_weights(w, depth, list[i], j, dt));
		x->dots[i] = s;
	}
}

static bool mask_is_dense(const dpt_masked *p, long i) { return list_mask(NULL, p, i, 0) < 0; }

static void masked(const dpt_masked *p, long first, long rows, void *scratch) {
	matmul_memory *x = scratch;
	float *dx = at(&p->dx, first, 0).p;
	long listed = 0, depth = panel_words(p->in, p->dt);
	for (long i = 0; i < rows; i++) {
		if (mask_is_dense(p, first + i)) continue;
		listed += list_mask(x->listed + listed, p, first, i);
		memset(dx + i * p->dx.ld, 0, 4 * p->in);
	}
	if (listed) sort_nonzeros(x, listed, p->in);
	for (long done = 0; done < listed; done += DOTS) {
		const nonzero *list = x->sorted + done;
		long n = min(DOTS, listed - done);
		memset(x->dots, 0, n * sizeof *x->dots);
		for (long c = 0; c < p->out; c += STRIP) {
			pack_panel((uint32_t *)x->strip, STRIP, &p->dy, first, rows, c, p->out - c, 0);
			if (p->out - c >= STRIP && p->dt == DPT_F32)
				dot_strip(x, list, n, column(p->w, depth, c), depth, STRIP, DPT_F32);
			else
				dot_strip(x, list, n, column(p->w, depth, c), depth, p->out - c, p->dt);
		}
		for (long i = 0; i < n; i++)
			dx[list[i].strip / STRIP * p->dx.ld + list[i].weights / NR] = sum_total(x->dots[i]);
	}
}
