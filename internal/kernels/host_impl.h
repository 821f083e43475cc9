// These are the host's loops over parameters. Loops in host.go documents them, and host_portable.go
// explains the arithmetic. Most are plain loops that the compiler vectorizes, which is why they
// select values with masks instead of branches.

// BITS reinterprets x as the type T of the same size. Clang rejects a nested use.
#define PUN(From, To) \
	union { \
		From from; \
		To to; \
	}
#define BITS(T, x) (((PUN(typeof(x), T)){x}).to)

// sqrtv is correctly rounded. A loop over sqrt would not be vectorized, because of errno.
INLINE vf sqrtv(vf x) {
#if AVX512
	return (vf)_mm512_sqrt_ps((__m512)x);
#elif AVX2
	return (vf)_mm256_sqrt_ps((__m256)x);
#elif NEON
	return (vf)vsqrtq_f32((float32x4_t)x);
#else
	for (int i = 0; i < VL; i++) x[i] = (float)sqrt_double(x[i]);
	return x;
#endif
}

static bool all_finite(const float *x, long n) {
	uint32_t carries = 0; // Adding one to the exponent carries into the sign only if it is all ones.
	for (long i = 0; i < n; i++) carries |= (BITS(uint32_t, x[i]) & 0xff << 23) + (1 << 23);
	return carries >> 31 == 0;
}

static float largest_magnitude(const float *x, long n) {
	uint32_t largest = 0;
	for (long i = 0; i < n; i++) {
		uint32_t magnitude = BITS(uint32_t, x[i]) & 0x7fffffff;
		largest = magnitude > largest ? magnitude : largest;
	}
	return BITS(float, largest);
}

// add_squares adds squares to sum in order, without waiting for each addition. While the sum keeps its exponent,
// an addition rounds the square to a multiple of the sum's last bit, and such multiples add up exactly in any
// order. Only a tie depends on the sum so far. With a tie or a new exponent, the loop is repeated one by one.
static double add_squares(double sum, const float *x, long n) {
	uint64_t exponent = BITS(uint64_t, sum) & 0x7ffull << 52, multiples = 0, exceptions = 0;
	double power = BITS(double, exponent), half = power * 0x1p-53;
	for (long i = 0; i < n; i++) {
		double square = (double)x[i] * x[i], shifted = power + square, error = square - (shifted - power);
		uint64_t multiple = BITS(uint64_t, shifted) - exponent;
		multiples += multiple;
		exceptions |= multiple >> 52 | (__builtin_fabs(error) == half);
	}
	uint64_t total = BITS(uint64_t, sum) + multiples;
	if (!exceptions && total >> 52 == exponent >> 52 && sum - sum == 0) return BITS(double, total);

	for (long i = 0; i < n; i++) sum += (double)x[i] * x[i];
	return sum;
}

static double sum_squares(const float *x, long n) {
	enum { RUN = 256 }; // The multiples of so many cannot overflow.
	double sum = 0;
	for (long i = 0; i < n; i += RUN) sum = add_squares(sum, x + i, min(RUN, n - i));
	return sum;
}

static void scale_floats(float *x, long n, float factor) {
	for (long i = 0; i < n; i++) x[i] *= factor;
}

static void adamw(float *params, float *first, float *second, const float *grad, long n, dpt_adamw k) {
	EACH(n) {
		vf g = loadf(grad, j, m);
		vf mean = loadf(first, j, m);
		mean += k.weight1 * (g - mean);
		vf square = k.beta2 * loadf(second, j, m) + k.weight2 * g * g;
		vf update = k.step_size * mean / (sqrtv(square) / k.root2 + k.epsilon);

		storef(first, j, m, mean);
		storef(second, j, m, square);
		storef(params, j, m, k.decay * loadf(params, j, m) + update);
	}
}

// transpose_floats only moves bits, so it serves integers too. A partial tile repeats its last row.
static void transpose_floats(float *dst, const float *src, long rows, long cols) {
	for (long first = 0; first < rows; first += VL) {
		long n = min(VL, rows - first);
		EACH(cols) {
			vu tile[VL];
			UNROLL
			for (int i = 0; i < VL; i++) tile[i] = (vu)loadf(src + (first + min(i, n - 1)) * cols, j, m);
			transpose(tile);
			for (long i = 0; i < m; i++) storef(dst + (j + i) * rows, first, n, (vf)tile[i]);
		}
	}
}

// These are the biased exponents of 2⁻⁷³ and 2³¹.
enum { FIXED_EXACT = 127 - 73, FIXED_END = 127 + 31 };

static dpt_fixed_status add_fixed(uint64_t *restrict words, const float *restrict values, long n) {
	uint64_t overflows = 0;
	uint32_t largest = 0;
	for (long i = 0; i < n; i++) {
		uint32_t bits = BITS(uint32_t, values[i]);
		uint32_t magnitude = bits & 0x7fffffff;
		largest = magnitude > largest ? magnitude : largest;

		uint32_t exponent = magnitude >> 23;
		uint32_t tiny = -(exponent < FIXED_EXACT), in_range = -(exponent < FIXED_END);
		float shifted = BITS(float, magnitude) + 0x1p-73f;
		uint32_t rounded = BITS(uint32_t, shifted) - (FIXED_EXACT << 23);
		uint64_t significand = ((rounded & tiny) | (((bits & 0x7fffff) | 1 << 23) & ~tiny)) & in_range;
		uint64_t shift = (exponent - FIXED_EXACT) & ~tiny;

		uint64_t low = significand << (shift & 63), high = significand >> 1 >> (~shift & 63);
		uint64_t beyond_low = -(shift >> 6 & 1);
		high = (high & ~beyond_low) | (low & beyond_low);
		low &= ~beyond_low;

		uint64_t sign = -(uint64_t)(bits >> 31);
		uint64_t old_low = words[2 * i] ^ sign, old_high = words[2 * i + 1] ^ sign;
		low += old_low;
		high += old_high + (low < old_low);
		overflows |= ~old_high & high;
		words[2 * i] = low ^ sign;
		words[2 * i + 1] = high ^ sign;
	}
	return (dpt_fixed_status){BITS(float, largest), overflows >> 63};
}

// small_to_double converts x < 2⁵². AVX2 has no instruction for 64-bit integers.
INLINE double small_to_double(uint64_t x) {
	x |= BITS(uint64_t, 0x1p52);
	return BITS(double, x) - 0x1p52;
}

INLINE double fixed_to_double(uint64_t low, uint64_t high) {
	const uint64_t low42 = (1ull << 42) - 1;
	uint64_t middle = ((high << 22 | low >> 42) & low42) << 1, bottom = low & low42;
	uint64_t large = -(uint64_t)((high + (1ull << 31)) >> 32 != 0);
	middle |= (bottom + low42) >> 42 & large;
	bottom &= ~large;

	double top = small_to_double(high >> 20 ^ 1ull << 43) - 0x1p43; // This extends the sign.
	return top * 0x1p-12 + small_to_double(middle) * 0x1p-55 + small_to_double(bottom) * 0x1p-96;
}

static void divide_fixed(float *restrict dst, const uint64_t *restrict words, long n, double divisor) {
	for (long i = 0; i < n; i++) dst[i] = (float)(fixed_to_double(words[2 * i], words[2 * i + 1]) / divisor);
}

// as_fixed rounds x to a multiple of 2⁻⁹⁶, as add_fixed does. Its result is never a negative zero.
INLINE double as_fixed(float x) {
	uint32_t bits = BITS(uint32_t, x);
	uint32_t tiny = -((bits & 0x7fffffff) < FIXED_EXACT << 23);
	uint32_t shifter_bits = (bits & 0x80000000) | (FIXED_EXACT << 23 & tiny);
	float shifter = BITS(float, shifter_bits);
	return (x + shifter) - shifter;
}

// The addition of two doubles rounds their exact sum once, as fixed_to_double does.
static void divide_pair(float *restrict dst, const float *restrict a, const float *restrict b, long n, double divisor) {
	if (b)
		for (long i = 0; i < n; i++) dst[i] = (float)((as_fixed(a[i]) + as_fixed(b[i])) / divisor);
	else
		for (long i = 0; i < n; i++) dst[i] = (float)(as_fixed(a[i]) / divisor);
}

static void round_fixed(uint64_t *words, long n, int bits) {
	double values[DPT_ROUNDING_BLOCK], parts[4] = {};
	for (long i = 0; i < n; i++) values[i] = fixed_to_double(words[2 * i], words[2 * i + 1]);
	for (long i = 0; i + 4 <= n; i += 4)
		for (int j = 0; j < 4; j++) parts[j] += values[i + j] * values[i + j];
	for (long i = n & ~3; i < n; i++) parts[0] += values[i] * values[i];

	double squares = (parts[0] + parts[1]) + (parts[2] + parts[3]), root = sqrt_double(2 * squares / n);
	long exponent = (long)(BITS(uint64_t, root) >> 52) - 1023 - bits, shift = exponent + 96;
	if (!(squares > 0) || shift < 0) return;

	uint64_t shifter_bits = (uint64_t)(1023 + 52 + exponent) << 52 | 1ull << 51;
	double shifter = BITS(double, shifter_bits);
	uint64_t keeps_low = -(uint64_t)(shift < 64);
	for (long i = 0; i < n; i++) {
		double shifted = values[i] + shifter;
		uint64_t multiple = BITS(uint64_t, shifted) - shifter_bits, sign = -(multiple >> 63);
		uint64_t low = multiple << (shift & 63), high = (multiple ^ sign) >> 1 >> (~shift & 63) ^ sign;
		words[2 * i] = low & keeps_low;
		words[2 * i + 1] = (high & keeps_low) | (low & ~keeps_low);
	}
}

static void add_columns(int32_t *restrict sum, const int32_t *restrict columns, const int32_t *restrict weights,
                        long rows, long cols) {
	for (long j = 0; j < cols; j++)
		for (long i = 0; i < rows; i++) sum[i] += (uint32_t)weights[j] * columns[j * rows + i];
}

static void dot_columns(int64_t *dots, const int32_t *columns, long stride, const int32_t *x, long rows, long cols) {
	for (long j = 0; j < cols; j++) {
		uint64_t sum = 0;
		for (long i = 0; i < rows; i++) sum += (int64_t)columns[j * stride + i] * x[i];
		dots[j] = sum;
	}
}
