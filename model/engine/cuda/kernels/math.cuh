// These functions use only IEEE float32 arithmetic in a fixed order, so GPU and CPU results are
// bitwise identical. They use minimax polynomials, and error bounds are in ULP.
#pragma once

static __device__ inline float from_bf16(uint16_t b) { return __uint_as_float((uint32_t)b << 16); }
static __device__ inline float low_bf16(uint32_t pair) { return __uint_as_float(pair << 16); }
static __device__ inline float high_bf16(uint32_t pair) { return __uint_as_float(pair & 0xffff0000u); }

// exp32 computes eˣ within 1 ULP. Results below 2⁻¹²⁵ are flushed to 0.
static __device__ inline float exp32(float x) {
	x = x > 89 ? 89 : x;
	// x = n·ln 2 + r with |r| ≤ ln 2 / 2. Adding 1.5·2²³ rounds to an integer in the low bits.
	float shifted = fmaf(x, 1.44269504f, 12582912.0f), n = shifted - 12582912.0f;
	float r = fmaf(n, -0.693145752f, x);
	r = fmaf(n, -1.42860682e-6f, r);
	float p = 1.38145986e-3f;
	p = fmaf(p, r, 8.36871688e-3f);
	p = fmaf(p, r, 4.16683880e-2f);
	p = fmaf(p, r, 1.66665206e-1f);
	p = fmaf(p, r, 4.99999934e-1f);
	p = fmaf(p, r, 1);
	p = fmaf(p, r, 1);
	// Compute 2p·2ⁿ⁻¹, because 2ⁿ overflows for n = 128.
	float half = __uint_as_float((__float_as_uint(shifted) + 126u) << 23);
	return x < -86.64f ? 0 : (p + p) * half;
}

// log32 computes the natural logarithm within 1 ULP. It returns -∞ for 0 and NaN for x < 0.
static __device__ inline float log32(float x) {
	if (!(x > 0 && x < __uint_as_float(0x7f800000u)))
		return x == 0 ? __uint_as_float(0xff800000u) : x < 0 ? __uint_as_float(0x7fffffffu) : x;
	float n = 0;
	if (x < 1.17549435e-38f) x *= 8388608, n = -23;
	// x = m·2ⁿ with m from √½ to √2.
	uint32_t above = __float_as_uint(x) - 0x3f3504f3u;
	n += (float)((int32_t)above >> 23);
	float r = __uint_as_float((above & 0x7fffffu) + 0x3f3504f3u) - 1;
	float p = 6.74662961e-2f;
	p = fmaf(p, r, -1.16760454e-1f);
	p = fmaf(p, r, 1.18883777e-1f);
	p = fmaf(p, r, -1.24055447e-1f);
	p = fmaf(p, r, 1.42195198e-1f);
	p = fmaf(p, r, -1.66679969e-1f);
	p = fmaf(p, r, 2.00021201e-1f);
	p = fmaf(p, r, -2.50000096e-1f);
	p = fmaf(p, r, 3.33333126e-1f);
	float r2 = r * r, low = fmaf(r2 * r, p, n * -2.12194440e-4f);
	return fmaf(n, 0.693359375f, r + fmaf(r2, -0.5f, low));
}

// tanh32 computes the hyperbolic tangent within 2 ULP.
static __device__ inline float tanh32(float x) {
	float size = fabsf(x);
	if (size < 0.6f) {
		float x2 = x * x, p = -5.85642787e-3f;
		p = fmaf(p, x2, 2.07754145e-2f);
		p = fmaf(p, x2, -5.37828929e-2f);
		p = fmaf(p, x2, 1.33319983e-1f);
		p = fmaf(p, x2, -3.33333053e-1f);
		return fmaf(p * x2, x, x);
	}
	return copysignf(1 - 2 / (exp32(2 * size) + 1), x);
}

// rsqrt32 computes 1/√x within 1.5 ULP.
static __device__ inline float rsqrt32(float x) { return 1 / sqrtf(x); }
