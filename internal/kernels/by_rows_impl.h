// The sparse matmuls of bfloat16, on weights that are packed by rows.
//
// A word of an ordinary panel holds two rows, so a nonzero would use only half of each cache line that
// it loads. Here a word holds two adjacent columns of one row. A panel has NR words per row, as in
// float32.

static_assert(DPT_BY_ROWS_PANEL == 2 * NR, "a row of a panel must have NR words");

#define EVEN_LANE(j, s) (2 * (j) + (s))
#define MERGED_LANE(j, s) ((s) + (j) / 2 + (j) % 2 * VL)

// split_rows writes both rows of the 2·VL words at src, which follow each other in a panel by rows.
INLINE void split_rows(float *dst, const float *src, int has_second) {
	vu a = (vu)loadf(src, 0, VL), b = (vu)loadf(src, VL, VL);
	vu even = SHUFFLE(vu, a, b, EVEN_LANE, 0), odd = SHUFFLE(vu, a, b, EVEN_LANE, 1);
	storef(dst, 0, VL, (vf)((even & 0xffff) | odd << 16));
	if (has_second) storef(dst, NR, VL, (vf)(even >> 16 | (odd & 0xffff0000)));
}

static void pack_by_rows(void *dst, const dpt_layout *from, const void *src, bool transposed, long first) {
	const long depth = from->kpad / 2;
	if (!transposed) {
		for (long k = 0; k < from->k; k += 2)
			for (long j = 0; j < NR; j += VL)
				split_rows((float *)dst + k * NR + j, column(src, depth, first + 2 * j) + k / 2 * NR, k + 1 < from->k);
		return;
	}

	// The words of the source already pair the right elements.
	for (long k = 0; k < from->n; k += VL) {
		for (long j = 0; j < NR; j += VL) {
			vu t[VL];
			UNROLLED_FOR(i, VL) t[i] = (vu)loadf(column(src, depth, k), (first / 2 + j + i) * NR, VL);
			transpose(t);
			UNROLLED_FOR(i, VL)
			if (k + i < from->n) storef(dst, (k + i) * NR + j, VL, (vf)t[i]);
		}
	}
}

// row_panel sets sums to the product of the nonzeros [e, end) and a panel, in the order of row_strip.
INLINE void row_panel(float *sums, const nonzero *e, const nonzero *end, const float *w, prefetcher *next) {
	vf s[NR_VECTORS][2];
	UNROLLED_FOR(j, NR_VECTORS) s[j][0] = s[j][1] = splat(0);
	for (; e < end; e++) {
		UNROLLED_FOR(j, NR_VECTORS) __builtin_prefetch(w + e[PREFETCH_DISTANCE].weights + j * VL);
		prefetch_portion(next);
		vf x = broadcast_word((const char *)&e->bits);
		UNROLLED_FOR(j, NR_VECTORS) {
			vf pairs = loadf(w + e->weights, j * VL, VL);
			UNROLLED_FOR(half, 2) s[j][half] = madd(x, unpair(pairs, half), s[j][half]);
		}
	}
	UNROLLED_FOR(j, NR_VECTORS) {
		storef(sums, 2 * j * VL, VL, SHUFFLE(vf, s[j][0], s[j][1], MERGED_LANE, 0));
		storef(sums, (2 * j + 1) * VL, VL, SHUFFLE(vf, s[j][0], s[j][1], MERGED_LANE, VL / 2));
	}
}

// sparse_by_rows is sparse for p->by_rows.
static void sparse_by_rows(const dpt_matmul *p, const long *index, const long *starts, long rows, long cols) {
	const nonzero *listed = ((matmul_memory *)p->scratch)->listed;
	const long words = p->k * NR;
	const float *w = p->by_rows;
	for (long j = 0; j < cols; j += DPT_BY_ROWS_PANEL, w += words) {
		prefetcher next = prefetcher_of(w + words, words, starts[rows] + 1, starts[rows] > p->k / 2);
		const char *stop = next.at + 4 * words;
		for (long i = 0; i < rows; i++) {
			float sums[DPT_BY_ROWS_PANEL];
			if (next.at >= stop) next.lines = 0;
			row_panel(sums, listed + starts[i], listed + starts[i + 1], w, &next);
			store_sums(at(&p->y, index[i], j), sums, DPT_BY_ROWS_PANEL, p->add);
		}
	}
}

// pair_dots sets the lanewise partial sums of DOTS entries. dy has rows of p->out bfloat16.
INLINE void pair_dots(vf *partial, const dpt_masked *p, const float *dy, const nonzero *e) {
	vf s[DOTS][2];
	const float *left[DOTS], *w[DOTS];
	UNROLLED_FOR(i, DOTS) {
		s[i][0] = s[i][1] = splat(0);
		left[i] = dy + e[i].row * (p->out / 2);
		w[i] = (const float *)p->w + e[i].weights;
	}

	for (long cols = p->out; cols > 0; cols -= DPT_BY_ROWS_PANEL) {
		UNROLLED_FOR(i, DOTS) {
			UNROLLED_FOR(j, NR_VECTORS) {
				vf a = loadf(left[i], j * VL, VL), b = loadf(w[i], j * VL, VL);
				dot_pairs(&s[i][j % 2], &a, &b);
			}
			left[i] += NR, w[i] += NR * p->in;
		}
	}
	UNROLLED_FOR(i, DOTS) partial[i] = s[i][0] + s[i][1];
}

static void masked_bf16(const dpt_masked *p, long first, long rows, void *scratch) {
	nonzero *list = ((matmul_memory *)scratch)->listed;
	dpt_mat dy = {.p = (char *)scratch + ROUND_UP(sizeof(matmul_memory), 64), .ld = p->out, .dt = DPT_BF16};
	long index[DPT_MATMUL_ROWS], batch = clear_sparse_rows(p, first, rows, index);
	for (long i = 0; i < batch; i++) copy(at(&dy, index[i], 0), at(&p->dy, first + index[i], 0), p->out);

	for (long block = 0; block < p->in; block += MASKED_BLOCK) {
		long n = list_needed(list, p, first, index, batch, block, DPT_F32, VL);

		// Each group of dot products prefetches its share of the next block's rows.
		long next = block + MASKED_BLOCK, ahead = min(p->in - next, MASKED_BLOCK);
		for (long i = 0, done = 0; i < n; i += VL) {
			vf partial[VL];
			for (long d = 0; d < VL; d += DOTS) {
				for (; 2 * n > ahead && done * n < ahead * (i + d + DOTS); done++)
					for (long c = 0; c < p->out / 2; c += 16)
						__builtin_prefetch(column((const float *)p->w + (next + done) * NR, p->in, c), 0, 2);
				pair_dots(partial + d, p, dy.p, list + i + d);
			}

			union {
				float f32[VL];
				uint16_t bf16[VL];
			} sums;
			store((row){&sums, p->dx.dt}, 0, VL, reduce_rows(partial, VL, REDUCE_SUM));
			for (long d = 0; d < VL; d++) {
				void *to = at(&p->dx, first + list[i + d].row, list[i + d].weights / NR).p;
				if (p->dx.dt == DPT_F32)
					*(float *)to = sums.f32[d];
				else
					*(uint16_t *)to = sums.bf16[d];
			}
		}
	}
}

#undef EVEN_LANE
#undef MERGED_LANE
