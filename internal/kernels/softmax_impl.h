// This file has attention's softmax over one row of scores, and its gradient.
//
// The flags paired and biased are the same for a whole row, so the compiler moves their tests out of
// the loops.

// exp_score approximates eˣ like expv, within 2e-7, or 3e-6 for bfloat16 results.
INLINE vf exp_score(vf x, const int paired) {
	const float round = 1.5f * (1 << 23) + 127, log2e = 1.44269504088896340736f;
	const float ln2Hi = 0.693359375f, ln2Lo = -2.12194440054690583e-4f;
	vi negligible = x < NEGLIGIBLE;
	x = maxv(splat(NEGLIGIBLE), x);
	vf n = madd(x, splat(log2e), splat(round));
	vf scale = (vf)((vi)n << 23 & ~negligible);
	n -= round;
	if (paired) { // 2ʳ
		vf r = madd(x, splat(log2e), -n);
		vf p = madd(r, splat(0.009582845494151115f), splat(0.0559065043926239f));
		p = madd(p, r, splat(0.24024099111557007f));
		p = madd(p, r, splat(0.6931241750717163f));
		return madd(p, r, splat(1)) * scale;
	}
	vf r = madd(n, splat(-ln2Lo), madd(n, splat(-ln2Hi), x));
	vf p = madd(r, splat(0.008312520571053028f), splat(0.041890159249305725f));
	p = madd(p, r, splat(0.16667114198207855f));
	p = madd(p, r, splat(0.499992311000824f));
	p = madd(p, r, splat(1));
	return madd(p, r, splat(1)) * scale;
}

typedef enum { REDUCE_SUM, REDUCE_MAX } reduction;

// reduce_rows reduces vector v[i] into lane i of the result, in the order of REDUCE_LANES. Lanes from
// n on are 0.
NOINLINE vf reduce_rows(const vf *v, long n, const reduction op) {
	vu t[VL];
	UNROLL
	for (int i = 0; i < VL; i++) t[i] = i < n ? (vu)v[i] : (vu){0};
	transpose(t);

	UNROLL
	for (int s = VL / 2; s; s /= 2) {
		UNROLL
		for (int i = 0; i < s; i++) {
			vf a = (vf)t[i], b = (vf)t[i + s];
			t[i] = (vu)(op == REDUCE_MAX ? maxv(a, b) : a + b);
		}
	}
	return (vf)t[0];
}

// lanewise_max returns the lanewise maximum of n scores plus their bias, which may be nullptr.
INLINE vf lanewise_max(const float *s, const float *bias, long n) {
	vf max = splat(-INFINITY);
	long full = n / VL * VL;
	if (bias)
		for (long j = 0; j < full; j += VL) max = maxv(loadf(s, j, VL) + loadf(bias, j, VL), max);
	else
		for (long j = 0; j < full; j += VL) max = maxv(loadf(s, j, VL), max);

	if (full < n) {
		vf v = loadf(s, full, VL);
		if (bias) v += loadf(bias, full, n - full);
		max = maxv(blend(lane_mask(n - full), v, splat(-INFINITY)), max);
	}
	return max;
}

// softmax_forward replaces the first `visible` scores of a row with exp(score + bias − row_max), and
// zeroes the rest up to `keys`. If paired, it writes them to p_bf16 instead. It returns their lanewise
// partial sums.
INLINE vf softmax_forward(float *s, uint16_t *p_bf16, const float *bias, float row_max, long visible, long keys,
                          const int paired, const int biased) {
	row_sum sum = {0};
	long j = 0;
	for (; j + VL <= visible; j += VL) {
		vf v = loadf(s, j, VL);
		if (biased) v += loadf(bias, j, VL);
		v = exp_score(v - row_max, paired);
		sum_add(&sum, v);
		if (paired)
			storeh(p_bf16, j, VL, v);
		else
			storef(s, j, VL, v);
	}

	for (; j < keys; j += VL) {
		vf v = {0};
		if (j < visible) {
			v = loadf(s, j, VL);
			if (biased) v += loadf(bias, j, visible - j);
			v = blend(lane_mask(visible - j), exp_score(v - row_max, paired), splat(0));
			sum_add(&sum, v);
		}
		if (paired)
			storeh(p_bf16, j, VL, v);
		else
			storef(s, j, VL, v);
	}
	return sum_lanes(sum);
}

// softmax_row holds what the softmax's gradient needs to know about one query.
typedef struct {
	const float *bias;
	float lse;    // the forward pass's log-sum-exp
	float delta;  // dO·O, which FlashAttention calls D
	long visible; // the number of unmasked keys
} softmax_row;

// softmax_terms holds the probabilities P of VL keys, and the gradients dS of their scores.
typedef struct {
	vf p, ds;
} softmax_terms;

// softmax_gradient recomputes P from the scores s, and computes dS = P∘(dP − delta), from key j on.
INLINE softmax_terms softmax_gradient(const float *s, const float *dp, softmax_row r, long j, const int paired,
                                      const int biased) {
	vf score = loadf(s, j, VL);
	if (biased) score += loadf(r.bias, j, VL);
	vf p = exp_score(score - r.lse, paired);
	vf ds = p * (loadf(dp, j, VL) - r.delta);

	if (__builtin_expect(r.visible - j < VL, 0)) { // This also masks padding.
		p = blend(lane_mask(r.visible - j), p, splat(0));
		ds = blend(lane_mask(r.visible - j), ds, splat(0));
	}
	return (softmax_terms){p, ds};
}

// softmax_backward replaces a row's scores s with P, and dp with dS.
INLINE void softmax_backward(float *s, float *dp, softmax_row r, long keys, const int biased) {
	for (long j = 0; j < keys; j += VL) {
		softmax_terms t = softmax_gradient(s, dp, r, j, 0, biased);
		storef(s, j, VL, t.p);
		storef(dp, j, VL, t.ds);
	}
}

#if HAVE_DPBF16
// interleave makes a pair from each lane of two vectors.
INLINE vf interleave(vh first, vh second) {
#if AVX512
	// GCC 14 would need ten instructions for the generic form below. Indices from 32 on select from second.
	const vu lanes = {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15};
	const vu indices = lanes | (lanes + 32) << 16;
	return (vf)_mm512_permutex2var_epi16(_mm512_castsi256_si512((__m256i)first), (__m512i)indices,
	                                     _mm512_castsi256_si512((__m256i)second));
#else
	return (vf)(CONVERT(first, vu) | CONVERT(second, vu) << 16);
#endif
}

// softmax_backward_pair is softmax_backward in bfloat16, for two rows that are ld elements apart. It
// writes the rows of dS to ds_bf16, and interleaves the rows of P and dS in p_pairs and ds_pairs.
INLINE void softmax_backward_pair(const float *s, const float *dp, long ld, uint16_t *ds_bf16, float *p_pairs,
                                  float *ds_pairs, softmax_row r0, softmax_row r1, long keys, const int biased) {
	for (long j = 0; j < keys; j += VL) {
		softmax_terms t0 = softmax_gradient(s, dp, r0, j, 1, biased);
		softmax_terms t1 = softmax_gradient(s + ld, dp + ld, r1, j, 1, biased);
		vh ds0 = to_bf16(t0.ds), ds1 = to_bf16(t1.ds);

		*(vh_mem *)(ds_bf16 + j) = ds0;
		*(vh_mem *)(ds_bf16 + ld + j) = ds1;
		storef(p_pairs, j, VL, interleave(to_bf16(t0.p), to_bf16(t1.p)));
		storef(ds_pairs, j, VL, interleave(ds0, ds1));
	}
}
#endif
