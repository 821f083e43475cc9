// Row-wise ops.

// norm_row normalizes x, which is head h of row i. A head has a->cols columns.
INLINE void norm_row(const dpt_rows *a, long i, long h, row x) {
	long n = a->cols;
	row_sum squares = {0};
	EACH(n) {
		vf v = load(x, j, m);
		sum_madd(&squares, v, v);
	}
	float r = (float)(1 / sqrt_double((double)sum_total(squares) / n + a->eps));
	((float *)a->r.p)[i * a->r.ld + h] = r;
	row y = at(&a->y, i, h * n);
	EACH(n) store(y, j, m, load(x, j, m) * r * loadf(a->weight, j, m));
}

// y2 = x + x2, then y = norm(y2).
INLINE void add_norm(const dpt_rows *a, long i) {
	row x = at(&a->x, i, 0), delta = at(&a->x2, i, 0), sum = at(&a->y2, i, 0);
	EACH(a->cols) store(sum, j, m, load(x, j, m) + load(delta, j, m));
	norm_row(a, i, 0, sum);
}

// y += r·(g∘x2) − x·r³·mean(x∘g∘x2), where x2 is the gradient of the norm's result.
INLINE void norm_backward(const dpt_rows *a, long i, long h) {
	long n = a->cols;
	row x = at(&a->x, i, h * n), dy = at(&a->x2, i, h * n), dx = at(&a->y, i, h * n);
	float r = ((float *)a->r.p)[i * a->r.ld + h];
	row_sum dot = {0};
	EACH(n) sum_madd(&dot, load(x, j, m), loadf(a->weight, j, m) * load(dy, j, m));
	float c = (float)((double)sum_total(dot) / n * r * r * r);
	EACH(n) {
		vf change = madd(splat(r), loadf(a->weight, j, m) * load(dy, j, m), -c * load(x, j, m));
		store(dx, j, m, load(dx, j, m) + change);
	}
}

INLINE void add_bias(const dpt_rows *a, long i) {
	row y = at(&a->y, i, 0);
	EACH(a->cols) store(y, j, m, load(y, j, m) + loadf(a->bias, j, m));
}

// y2 = x + x2 less its mean, then y = norm(y2) + bias.
INLINE void layer_norm(const dpt_rows *a, long i) {
	long n = a->cols;
	row x = at(&a->x, i, 0), delta = at(&a->x2, i, 0), c = at(&a->y2, i, 0), y = at(&a->y, i, 0);
	row_sum sum = {0}, squares = {0};
	EACH(n) {
		vf v = load(x, j, m) + load(delta, j, m);
		store(c, j, m, v);
		sum_add(&sum, v);
	}
	float mean = sum_total(sum) / (float)n;
	EACH(n) {
		vf v = blend(lane_mask(m), load(c, j, m) - mean, splat(0));
		store(c, j, m, v);
		sum_madd(&squares, v, v);
	}
	float r = (float)(1 / sqrt_double((double)sum_total(squares) / n + a->eps));
	((float *)a->r.p)[i * a->r.ld] = r;
	EACH(n) store(y, j, m, madd(load(c, j, m) * r, loadf(a->weight, j, m), loadf(a->bias, j, m)));
}

// y = r·(g∘x2 − mean(g∘x2)) − x·r³·mean(x∘g∘x2), where x is centered and x2 is the gradient of the
// norm's result.
INLINE void layer_norm_backward(const dpt_rows *a, long i) {
	long n = a->cols;
	row c = at(&a->x, i, 0), dy = at(&a->x2, i, 0), ds = at(&a->y, i, 0);
	float r = ((float *)a->r.p)[i * a->r.ld];
	row_sum sum = {0}, dot = {0};
	EACH(n) {
		vf d = loadf(a->weight, j, m) * load(dy, j, m);
		sum_add(&sum, d);
		sum_madd(&dot, load(c, j, m), d);
	}
	float mean = sum_total(sum) / (float)n, along = (float)((double)sum_total(dot) / n * r * r * r);
	EACH(n) store(ds, j, m, madd(splat(r), loadf(a->weight, j, m) * load(dy, j, m) - mean, -along * load(c, j, m)));
}

// normal_cdf returns Φ(x) and sets *bell to exp(−x²/2). The tail Φ(−|x|) is bell times a polynomial
// in t = 1/(1 + 0.28|x|), a minimax fit whose absolute error is 2e-9.
INLINE vf normal_cdf(vf x, vf *bell) {
	vf t = 1 / madd((vf)((vi)x & 0x7fffffff), splat(0.28f), splat(1)), power = -0.5f * x * x;
	*bell = blend(power < NEGLIGIBLE, splat(0), expv(maxv(splat(NEGLIGIBLE), power)));
	vf p = madd(t, splat(0.0382530527f), splat(-0.208685455f));
	p = madd(p, t, splat(0.377552014f));
	p = madd(p, t, splat(-0.225798954f));
	p = madd(p, t, splat(0.228305154f));
	p = madd(p, t, splat(0.0605050729f));
	p = madd(p, t, splat(0.118645064f));
	p = madd(p, t, splat(0.111224049f));
	vf tail = p * t * *bell;
	return blend(x > 0.0f, 1 - tail, tail);
}

// y = x·Φ(x).
INLINE void gelu(const dpt_rows *a, long i) {
	row x = at(&a->x, i, 0), y = at(&a->y, i, 0);
	EACH(a->cols) {
		vf v = load(x, j, m), bell;
		store(y, j, m, v * normal_cdf(v, &bell));
	}
}

// y from the gradient x and the forward input x2. The constant is 1/√(2π).
INLINE void gelu_backward(const dpt_rows *a, long i) {
	row dy = at(&a->x, i, 0), x = at(&a->x2, i, 0), dx = at(&a->y, i, 0);
	EACH(a->cols) {
		vf v = load(x, j, m), bell, cdf = normal_cdf(v, &bell);
		store(dx, j, m, load(dy, j, m) * madd(0.3989422804f * v, bell, cdf));
	}
}

// store_positive stores the mask v > 0 at column j, which must be a multiple of VL.
INLINE void store_positive(uint8_t *bits, long j, vf v) {
	uint16_t b = lane_bits(v > 0.0f);
	if (VL < 8 && j % 8) b = bits[j / 8] | b << j % 8;
	memcpy(bits + j / 8, &b, (VL + 7) / 8);
}

// keep_positive is v where the bit is set, else 0.
INLINE vf keep_positive(const uint8_t *bits, long j, vf v) {
#if AVX512
	uint16_t b;
	memcpy(&b, bits + j / 8, 2);
	return (vf)_mm512_maskz_mov_ps(b, (__m512)v);
#else
	vi lane;
	for (int l = 0; l < VL; l++) lane[l] = 1 << l;
	int32_t b = VL > 8 ? bits[j / 8] | bits[j / 8 + 1] << 8 : bits[j / 8] >> j % 8;
	return (vf)((vi)v & ((((vi){0} + b) & lane) != 0));
#endif
}

// y = max(x, 0), and NaN for NaN.
INLINE void relu(const dpt_rows *a, long i) {
	row x = at(&a->x, i, 0), y = at(&a->y, i, 0);
	uint8_t *bits = a->bits.p ? a->bits.p + i * a->bits.ld : nullptr;
	EACH(a->cols) {
		vf v = load(x, j, m);
		if (bits) store_positive(bits, j, v);
		store(y, j, m, blend(v <= 0.0f, splat(0), v));
	}
}

// y = x where the bits are set.
INLINE void relu_backward(const dpt_rows *a, long i) {
	row dy = at(&a->x, i, 0), dx = at(&a->y, i, 0);
	const uint8_t *bits = a->bits.p + i * a->bits.ld;
	EACH(a->cols) store(dx, j, m, keep_positive(bits, j, load(dy, j, m)));
}

// The tanh form of GELU uses (1 + tanh u)/2, which equals sigmoid(2u).
#define GELU_SCALE 1.5957691216057307118f // 2·sqrt(2/π)
#define GELU_CUBIC 0.044715f

// y = gelu(x[:cols]) ∘ x[cols:].
INLINE void gated_gelu(const dpt_rows *a, long i) {
	row x = at(&a->x, i, 0), up = at(&a->x, i, a->cols), y = at(&a->y, i, 0);
	EACH(a->cols) {
		vf v = load(x, j, m);
		vf s = sigmoidv(GELU_SCALE * madd(GELU_CUBIC * v * v, v, v));
		store(y, j, m, v * s * load(up, j, m));
	}
}

// y [2·cols] from the gradient x [cols] and the forward input x2 [2·cols].
INLINE void gated_gelu_backward(const dpt_rows *a, long i) {
	row dy = at(&a->x, i, 0), x = at(&a->x2, i, 0), up = at(&a->x2, i, a->cols), dx = at(&a->y, i, 0),
		dup = at(&a->y, i, a->cols);
	EACH(a->cols) {
		vf v = load(x, j, m), d = load(dy, j, m), u = load(up, j, m);
		vf s = sigmoidv(GELU_SCALE * madd(GELU_CUBIC * v * v, v, v));
		vf du = GELU_SCALE * madd(3 * GELU_CUBIC * v, v, splat(1));
		store(dx, j, m, d * u * madd(v * s * (1 - s), du, s));
		store(dup, j, m, d * (v * s));
	}
}

// y = silu(x[:cols]) ∘ x[cols:].
INLINE void gated_silu(const dpt_rows *a, long i) {
	row x = at(&a->x, i, 0), up = at(&a->x, i, a->cols), y = at(&a->y, i, 0);
	EACH(a->cols) {
		vf v = load(x, j, m);
		store(y, j, m, v * sigmoidv(v) * load(up, j, m));
	}
}

// y [2·cols] from the gradient x [cols] and the forward input x2 [2·cols].
INLINE void gated_silu_backward(const dpt_rows *a, long i) {
	row dy = at(&a->x, i, 0), x = at(&a->x2, i, 0), up = at(&a->x2, i, a->cols), dx = at(&a->y, i, 0),
		dup = at(&a->y, i, a->cols);
	EACH(a->cols) {
		vf v = load(x, j, m), d = load(dy, j, m), u = load(up, j, m);
		vf s = sigmoidv(v);
		store(dx, j, m, d * u * (s * madd(v, 1 - s, splat(1))));
		store(dup, j, m, d * (v * s));
	}
}

INLINE float element(row r, long j) {
	float f;
	if (r.dt == DPT_F32) return ((float *)r.p)[j];
	uint32_t u = (uint32_t)((uint16_t *)r.p)[j] << 16;
	memcpy(&f, &u, 4);
	return f;
}

static float maximum(row x, long n) {
	vf best = splat(-INFINITY);
	EACH(n) best = maxv(blend(lane_mask(m), load(x, j, m), splat(-INFINITY)), best);
	return max_of_lanes(best);
}

// r = log Σ exp(x), y = r − x[id].
INLINE void cross_entropy(const dpt_rows *a, long i) {
	row x = at(&a->x, i, 0), y = at(&a->y, i, 0);
	float max = maximum(x, a->cols);
	double sum = 0;
	for (long b = 0; b < a->cols; b += 1024) { // Sum in blocks to limit rounding error.
		long n = a->cols - b < 1024 ? a->cols - b : 1024;
		row part = at(&a->x, i, b);
		row_sum s = {0};
		EACH(n) sum_add(&s, blend(lane_mask(m), expv(load(part, j, m) - max), splat(0)));
		sum += sum_total(s);
	}
	double lse = max + log_double(sum);
	((float *)a->r.p)[i * a->r.ld] = (float)lse;
	store(y, 0, 1, splat((float)(lse - element(x, a->ids[i]))));
}

// y = exp(x − r), less 1 at the target.
INLINE void cross_entropy_backward(const dpt_rows *a, long i) {
	row x = at(&a->x, i, 0), y = at(&a->y, i, 0);
	float lse = ((float *)a->r.p)[i * a->r.ld];
	float target = element(x, a->ids[i]);
	EACH(a->cols) {
		vf v = load(x, j, m) - lse;
		store(y, j, m, blend(v < NEGLIGIBLE, splat(0), expv(v)));
	}
	row t = at(&a->y, i, a->ids[i]);
	store(t, 0, 1, expv(splat(target - lse)) - 1);
}

// mix sets y = a·y + b·x.
INLINE void mix(row y, row x, long n, float a, float b) {
	EACH(n) store(y, j, m, madd(splat(a), load(y, j, m), b * load(x, j, m)));
}

// merge_attention merges the output x and log-sum-exps x2 of attention into y and r.
NOINLINE void merge_attention(const dpt_rows *a, long i) {
	float *lse = (float *)a->r.p + i * a->r.ld;
	long d = a->cols / a->heads;
	EACH(a->heads) {
		vf own = loadf(lse, j, m), other = load(at(&a->x2, i, 0), j, m), max = maxv(own, other);
		own = blend(own - max < NEGLIGIBLE, splat(0), expv(own - max));
		other = blend(other - max < NEGLIGIBLE, splat(0), expv(other - max));
		vf sum = own + other;
		storef(lse, j, m, max + logv(sum));
		own /= sum, other /= sum;
		for (long l = 0; l < m; l++) mix(at(&a->y, i, (j + l) * d), at(&a->x, i, (j + l) * d), d, own[l], other[l]);
	}
}

NOINLINE void copy(row y, row x, long n) {
	EACH(n) store(y, j, m, load(x, j, m));
}

static int32_t argmax(row x, long n) {
	long best = 0;
	float max = element(x, 0);
	for (long b = 0; b < n; b += VL) { // Skip vectors that cannot change the maximum.
		long m = n - b < VL ? n - b : VL;
		vf v = blend(lane_mask(m), load(x, b, m), splat(-INFINITY));
		if (b && !lane_bits((v > max) | (v != v))) continue;
		for (long l = b; l < b + m; l++) {
			float f = element(x, l);
			if (f != f) return -1;
			if (f > max) {
				max = f;
				best = l;
			}
		}
	}
	return (int32_t)best;
}

INLINE void each_row(const dpt_rows *a, long from, long to) {
	for (long i = from; i < to; i++) {
		switch (a->op) {
		case DPT_COPY: copy(at(&a->y, i, 0), at(&a->x, i, 0), a->cols); break;
		case DPT_ADD: {
			row x = at(&a->x, i, 0), y = at(&a->y, i, 0);
			EACH(a->cols) store(y, j, m, load(y, j, m) + load(x, j, m));
			break;
		}
		case DPT_ZERO: memset(at(&a->y, i, 0).p, 0, a->cols * (a->y.dt == DPT_F32 ? 4 : 2)); break;
		case DPT_SCALE: {
			row y = at(&a->y, i, 0);
			float s = (float)a->s;
			EACH(a->cols) store(y, j, m, load(y, j, m) * s);
			break;
		}
		case DPT_NORM:
			for (long h = 0; h < a->heads; h++) norm_row(a, i, h, at(&a->x, i, h * a->cols));
			break;
		case DPT_ADD_NORM: add_norm(a, i); break;
		case DPT_NORM_BACKWARD:
			for (long h = 0; h < a->heads; h++) norm_backward(a, i, h);
			break;
		case DPT_LAYER_NORM: layer_norm(a, i); break;
		case DPT_LAYER_NORM_BACKWARD: layer_norm_backward(a, i); break;
		case DPT_ADD_BIAS: add_bias(a, i); break;
		case DPT_GELU: gelu(a, i); break;
		case DPT_GELU_BACKWARD: gelu_backward(a, i); break;
		case DPT_RELU: relu(a, i); break;
		case DPT_RELU_BACKWARD: relu_backward(a, i); break;
		case DPT_GATED_GELU: gated_gelu(a, i); break;
		case DPT_GATED_GELU_BACKWARD: gated_gelu_backward(a, i); break;
		case DPT_GATED_SILU: gated_silu(a, i); break;
		case DPT_GATED_SILU_BACKWARD: gated_silu_backward(a, i); break;
		case DPT_CROSS_ENTROPY: cross_entropy(a, i); break;
		case DPT_CROSS_ENTROPY_BACKWARD: cross_entropy_backward(a, i); break;
		case DPT_MERGE_ATTENTION: merge_attention(a, i); break;
		case DPT_EMBED:
			copy(at(&a->y, i, 0), a->ids[i] >= 0 ? at(&a->x, a->ids[i], 0) : at(&a->x2, ~a->ids[i], 0), a->cols);
			break;
		case DPT_GATHER: copy(at(&a->y, i, 0), at(&a->x, a->ids[i], 0), a->cols); break;
		case DPT_SCATTER: copy(at(&a->y, a->ids[i], 0), at(&a->x, i, 0), a->cols); break;
		case DPT_ARGMAX: a->out[i] = argmax(at(&a->x, i, 0), a->cols); break;
		}
	}
}

// rows specializes the ops for float32 by making the dtypes constant.
static void rows(const dpt_rows *args, long from, long to) {
	if (args->y.dt != DPT_F32 || args->y2.dt != DPT_F32 || args->x.dt != DPT_F32 || args->x2.dt != DPT_F32) {
		each_row(args, from, to);
		return;
	}
	dpt_rows a = *args;
	a.y.dt = a.y2.dt = a.x.dt = a.x2.dt = DPT_F32;
	each_row(&a, from, to);
}

// embed_backward accumulates in float32 for every dtype of dprompt. A float32 one needs no copy, which for a
// whole embedding table would take far longer than the sums.
static void embed_backward(const dpt_embed_backward *a, long from, long to, void *scratch) {
	float *sum = scratch;
	long n = to - from;
	bool in_place = a->dprompt.dt == DPT_F32;
	long copied = in_place ? 0 : a->prompt_rows;
	for (long c = 0; c < copied; c++) copy((row){sum + c * 64, DPT_F32}, at(&a->dprompt, c, from), n);
	for (long i = 0; i < a->n; i++) {
		if (a->ids[i] >= 0) continue;
		long c = ~a->ids[i];
		float *s = in_place ? at(&a->dprompt, c, from).p : sum + c * 64;
		row x = at(&a->dx, i, from);
		EACH(n) storef(s, j, m, loadf(s, j, m) + load(x, j, m));
	}
	for (long c = 0; c < copied; c++) copy(at(&a->dprompt, c, from), (row){sum + c * 64, DPT_F32}, n);
}
