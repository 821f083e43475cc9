// This file has the forward pass of attention. attention_impl.h explains the names.

// prefetch_forward prefetches what the block that starts at query `first` reads and writes.
INLINE void prefetch_forward(const attn_head *h, long first, long br) {
	prefetch_queries(h, &h->a->q, first, br);
	prefetch_queries(h, &h->a->out, first, br);
}

// forward_scores sets S = Q·Kᵀ for a block.
INLINE void forward_scores(const attn_head *h, const attn_memory *x, const attn_block *b) {
	const dpt_attn *a = h->a;
	pack_queries(h, b, x->q, &a->q);
	for (long j = 0; j < b->padded_keys; j += NR) {
		if (j >= b->packed_keys) {
			pack_transposed(h, x, x->kt, &a->k, j);
			prefetch_keys(h, &a->k, j + NR);
			prefetch_keys(h, &a->v, j + NR);
		}
		multiply_transposed(h, x, b, x->s, x->q, x->kt, j);
	}
}

// forward_softmax turns a block's scores into P without its normalization. It writes the sum of each
// row to sums, and the log-sum-exp to lse.
INLINE void forward_softmax(const attn_head *h, const attn_memory *x, const attn_block *b, float *sums,
                            const int biased) {
	const int paired = PAIRED(h->a);
	vf partial[BR_MAX];
	float row_max[BR_MAX];
	for (long r = 0; r < b->rows; r++) {
		long i = b->first + r;
		partial[r] = lanewise_max(x->s + r * x->ld, bias_row(h, x->bias, i), visible_keys(h, i));
	}
	for (long r = 0; r < b->rows; r += VL) {
		long n = min(VL, b->rows - r);
		storef(row_max, r, n, reduce_rows(partial + r, n, REDUCE_MAX));
	}

	for (long r = 0; r < b->rows; r++) {
		long i = b->first + r;
		uint16_t *p_bf16 = paired ? x->bf16 + r * x->ld : nullptr;
		partial[r] = softmax_forward(x->s + r * x->ld, p_bf16, bias_row(h, x->bias, i), row_max[r], visible_keys(h, i),
		                             b->padded_keys, paired, biased);
	}
	for (long r = 0; r < b->rows; r += VL) {
		long n = min(VL, b->rows - r);
		vf sum = reduce_rows(partial + r, n, REDUCE_SUM);
		storef(sums, r, n, sum);

		float lse[VL];
		storef(lse, 0, VL, loadf(row_max, r, n) + logv(sum));
		for (long lane = 0; lane < n; lane++) *lse_of(h, b->first + r + lane) = lse[lane];
	}
}

// attention_forward computes out and lse for one head of one segment.
static void attention_forward(const dpt_attn *a, long part, void *scratch) {
	const attn_head h = head_of(a, part / a->heads, part % a->heads);
	attn_memory x = {0};
	attn_layout(&x, scratch, a, h.queries, h.keys);
	if (a->bias) expand_bias(x.bias, h);

	if (x.mode.amx) amx_begin();
	prefetch_forward(&h, 0, x.br);
	for (long first = 0; first < h.queries; first += x.br) {
		const attn_block b = block_of(&h, first, x.br);
		forward_scores(&h, &x, &b);
		prefetch_forward(&h, first + x.br, x.br);

		float sums[BR_MAX];
		if (a->bias)
			forward_softmax(&h, &x, &b, sums, 1);
		else
			forward_softmax(&h, &x, &b, sums, 0);

		// Normalizing O takes fewer operations than normalizing P.
		sum_over_keys(&h, &x, &b, x.s, &a->v);
		for (long r = 0; r < b.rows; r++)
			store_scaled(query_row(&h, &a->out, first + r), x.o + r * h.padded_d, a->d, 1 / sums[r]);
	}
	if (x.mode.amx) amx_end();
}
