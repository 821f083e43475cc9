// This file has the backward pass of attention. attention_impl.h explains the names.
//
// For each block, it recomputes P from the scores and the forward pass's log-sum-exp, and then:
//
//   dP = dO·Vᵀ
//   dS = P∘(dP − delta), where delta is the sum of a row of dO∘O
//   dQ = dS·K
//   dK += dSᵀ·Q
//   dV += Pᵀ·dO

// prefetch_backward prefetches what the block that starts at query `first` reads and writes.
INLINE void prefetch_backward(const attn_head *h, long first, long br) {
	prefetch_queries(h, &h->a->q, first, br);
	prefetch_queries(h, &h->a->out, first, br);
	prefetch_queries(h, &h->a->dout, first, br);
	prefetch_queries(h, &h->a->dq, first, br);
}

// backward_scores sets S = Q·Kᵀ and dP = dO·Vᵀ for a block.
INLINE void backward_scores(const attn_head *h, const attn_memory *x, const attn_block *b) {
	const dpt_attn *a = h->a;
	pack_queries(h, b, x->q, &a->q);
	pack_queries(h, b, x->dout, &a->dout);
	for (long j = 0; j < b->padded_keys; j += NR) {
		if (j >= b->packed_keys) {
			pack_transposed(h, x, x->kt, &a->k, j);
			if (!a->shared) pack_transposed(h, x, x->vt, &a->v, j);
			prefetch_keys(h, &a->k, j + NR);
			if (!a->shared) prefetch_keys(h, &a->v, j + NR);
		}
		multiply_transposed(h, x, b, x->s, x->q, x->kt, j);
		multiply_transposed(h, x, b, x->dp, x->dout, x->vt, j);
	}
}

// partial_delta returns the partial sums of query i's delta.
INLINE row_sum partial_delta(const attn_head *h, long i) {
	row out = query_row(h, &h->a->out, i), dout = query_row(h, &h->a->dout, i);
	row_sum dot = {0};
	EACH(h->a->d) sum_madd(&dot, load(out, j, m), load(dout, j, m));
	return dot;
}

INLINE softmax_row softmax_row_of(const attn_head *h, const float *expanded_bias, long i, float delta) {
	return (softmax_row){bias_row(h, expanded_bias, i), *lse_of(h, i), delta, visible_keys(h, i)};
}

// backward_softmax turns a block's S and dP into P and dS.
INLINE void backward_softmax(const attn_head *h, const attn_memory *x, const attn_block *b, const int biased) {
	vf partial[BR_MAX];
	float delta[BR_MAX];
	for (long r = 0; r < b->rows; r++) partial[r] = sum_lanes(partial_delta(h, b->first + r));
	for (long r = 0; r < b->rows; r += VL) {
		long n = min(VL, b->rows - r);
		storef(delta, r, n, reduce_rows(partial + r, n, REDUCE_SUM));
	}

	softmax_row rows[BR_MAX + 1];
	for (long r = 0; r < b->rows; r++) rows[r] = softmax_row_of(h, x->bias, b->first + r, delta[r]);

	long ld = x->ld;
#if HAVE_DPBF16
	if (PAIRED(h->a)) {
		// An odd last row is paired with a fully masked one.
		rows[b->rows] = rows[b->rows - 1];
		rows[b->rows].visible = 0;
		for (long r = 0; r < b->rows; r += 2)
			softmax_backward_pair(x->s + r * ld, x->dp + r * ld, ld, x->bf16 + r * ld, x->p_pairs + r / 2 * ld,
			                      x->ds_pairs + r / 2 * ld, rows[r], rows[r + 1], b->padded_keys, biased);
		return;
	}
#endif
	for (long r = 0; r < b->rows; r++) softmax_backward(x->s + r * ld, x->dp + r * ld, rows[r], b->padded_keys, biased);
}

// add_key_gradients adds a block's terms to x->dk and x->dv.
INLINE void add_key_gradients(const attn_head *h, const attn_memory *x, const attn_block *b) {
	const dpt_attn *a = h->a;
	const int paired = PAIRED(a);
	const float *p = paired ? x->p_pairs : x->s;
	const float *ds = paired ? x->ds_pairs : x->dp;
	long first = h->first_query + b->first;
	long depth = words_of(b->rows, paired);
	int add = b->first > 0 || a->causal; // Otherwise the sums are still uninitialized.

	for (long j = 0; j < h->padded_d; j += NR) {
		long width = min(NR, h->padded_d - j);
		pack_panel(x->q_panel, width, &a->q, first, b->rows, h->query_col + j, a->d - j, paired);
		pack_panel(x->dout_panel, width, &a->dout, first, b->rows, h->query_col + j, a->d - j, paired);
		gemm(x->mode, b->keys, width, depth, ds, 1, x->ld, x->q_panel, width, x->dk + j, h->padded_d, add);
		gemm(x->mode, b->keys, width, depth, p, 1, x->ld, x->dout_panel, width, x->dv + j, h->padded_d,
		     add || a->shared);
	}
}

// first_gradient_row returns the head's first row in dk and dv.
INLINE long first_gradient_row(const attn_head *h) { return h->index % h->a->group * h->a->key_rows + h->first_key; }

// prefetch_key_gradients prefetches a block's share of the rows that store_key_gradients writes.
INLINE void prefetch_key_gradients(const attn_head *h, const attn_block *b) {
	const dpt_attn *a = h->a;
	long from = first_gradient_row(h) + h->keys * b->first / h->queries;
	long to = first_gradient_row(h) + h->keys * (b->first + b->rows) / h->queries;
	prefetch(&a->dk, from, to, h->key_col, a->d);
	if (!a->shared) prefetch(&a->dv, from, to, h->key_col, a->d);
}

INLINE void store_key_gradients(const attn_head *h, const attn_memory *x) {
	const dpt_attn *a = h->a;
	long first = first_gradient_row(h);
	for (long i = 0; i < h->keys; i++) {
		row dk = at(&a->dk, first + i, h->key_col);
		if (a->shared) {
			store_sums(dk, x->dk + i * h->padded_d, a->d, 1);
			continue;
		}
		copy(dk, (row){x->dk + i * h->padded_d, DPT_F32}, a->d);
		copy(at(&a->dv, first + i, h->key_col), (row){x->dv + i * h->padded_d, DPT_F32}, a->d);
	}
}

// attention_backward computes dq, dk and dv for one head of one segment.
static void attention_backward(const dpt_attn *a, long part, void *scratch) {
	const attn_head h = head_of(a, part / a->heads, part % a->heads);
	attn_memory x = {0};
	attn_layout(&x, scratch, a, h.queries, h.keys);
	if (a->bias) expand_bias(x.bias, h);

	prefetch_backward(&h, 0, x.br);
	if (a->causal) { // The first block cannot initialize the sums of the keys that it skips.
		memset(x.dk, 0, 4 * h.padded_keys * h.padded_d);
		memset(x.dv, 0, 4 * h.padded_keys * h.padded_d);
	}

	if (x.mode.amx) amx_begin();
	for (long first = 0; first < h.queries; first += x.br) {
		const attn_block b = block_of(&h, first, x.br);
		backward_scores(&h, &x, &b);
		prefetch_backward(&h, first + x.br, x.br);

		if (a->bias)
			backward_softmax(&h, &x, &b, 1);
		else
			backward_softmax(&h, &x, &b, 0);

		sum_over_keys(&h, &x, &b, x.dp, &a->k);
		for (long r = 0; r < b.rows; r++) store_scaled(query_row(&h, &a->dq, first + r), x.o + r * h.padded_d, a->d, 1);

		prefetch_key_gradients(&h, &b);
		add_key_gradients(&h, &x, &b);
	}
	if (x.mode.amx) amx_end();

	store_key_gradients(&h, &x);
}
