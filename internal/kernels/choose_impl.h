// The candidates for the next token. model/engine/portable/choose.go is the reference.

// sum_from returns the number or the sum of the elements that are at least `least`.
INLINE float sum_from(const float *x, long n, float least, bool count) {
	row_sum sum = {0};
	EACH(n) {
		vf v = loadf(x, j, m);
		sum_add(&sum, blend(lane_mask(m) & ~(v < least), count ? splat(1) : v, splat(0)));
	}
	return sum_total(sum);
}

// ordered_float maps the unsigned integers to the floats in ascending order, with NaN at both ends.
INLINE float ordered_float(uint32_t key) {
	key ^= key >> 31 ? 0x80000000u : 0xffffffffu;
	float f;
	memcpy(&f, &key, 4);
	return f;
}

// threshold returns a bound above which the fewest elements lie whose sum_from reaches the target. Finding it
// bit by bit takes at most 32 passes, which is many times faster than sorting a vocabulary.
INLINE float threshold(const float *x, long n, float target, bool count) {
	uint32_t key = 0;
	for (uint32_t bit = 1u << 31; bit; bit >>= 1) {
		float sum = sum_from(x, n, ordered_float(key | bit), count);
		if (sum >= target) key |= bit;
		if (sum == target) break;
	}
	return ordered_float(key);
}

INLINE vu mix_bits(vu h) {
	h = (h ^ h >> 16) * 0x85ebca6bu;
	h = (h ^ h >> 13) * 0xc2b2ae35u;
	return h ^ h >> 16;
}

// exponentials returns the variates of the columns from `first` on. Unlikely tokens win only with tiny variates,
// which 1 − u would round away, so those come from a series.
INLINE vf exponentials(const dpt_choice *c, long first) {
	vu columns;
	for (int i = 0; i < VL; i++) columns[i] = i;
	vu bits = mix_bits(mix_bits((columns + (uint32_t)first) ^ c->seed[0]) + c->seed[1]);
	vf u = minv((CONVERT((vi)(bits >> 1), vf) + 0.5f) * 0x1p-31f, splat(1 - 0x1p-24f));
	return blend(u < 0x1p-7f, u * madd(u, madd(u, splat(1.0f / 3), splat(0.5f)), splat(1)), -logv(1 - u));
}

// race replaces the logits with numbers whose largest is at the drawn column.
static void race(float *x, long n, const dpt_choice *c) {
	float top = maximum((row){x, DPT_F32}, n);
	if (top == INFINITY || top == -INFINITY) return;

	float least = c->top_k > 0 && c->top_k < n ? threshold(x, n, c->top_k, true) : -INFINITY;
	EACH(n) {
		vf v = loadf(x, j, m), scaled = (v - top) * c->scale;
		storef(x, j, m, blend((v < least) | (scaled < NEGLIGIBLE), splat(0), expv(scaled)));
	}

	least = 0;
	if (c->top_p < 1) {
		float target = c->top_p * sum_from(x, n, 0, false);
		least = threshold(x, n, target > 1 ? target : 1, false); // The largest weight is 1.
	}
	EACH(n) {
		vf weights = loadf(x, j, m);
		vi kept = (weights >= least) & (weights > 0);
		storef(x, j, m, lane_bits(kept) ? blend(kept, weights / exponentials(c, j), splat(0)) : splat(0));
	}
}

INLINE dpt_candidate take_column(float *x, int32_t column) {
	dpt_candidate taken = {column, x[column]};
	x[column] = -INFINITY;
	return taken;
}

static void choose_candidates(dpt_candidate *out, float *x, long n, const int32_t *words, long i) {
	const dpt_choice *c = (const dpt_choice *)words + i;
	const int32_t *forbidden = words + c->first_column, *penalized = forbidden + c->forbidden;
	row logits = {x, DPT_F32};
	out += c->first_candidate;
	if (argmax(logits, n) < 0) {
		out->column = -1;
		return;
	}

	for (long k = 0; k < c->forbidden; k++) take_column(x, forbidden[k]);
	if (c->scale > 0) {
		for (long k = 0; k < c->penalized; k++) {
			float *v = x + penalized[k];
			*v = *v < 0 ? *v * c->penalty : *v / c->penalty;
		}
		race(x, n, c);
		*out = take_column(x, argmax(logits, n));
		return;
	}
	for (long k = 0; k < c->penalized; k++) out[c->best + k] = take_column(x, penalized[k]);
	for (long k = 0; k < c->best; k++) out[k] = take_column(x, argmax(logits, n));
}
