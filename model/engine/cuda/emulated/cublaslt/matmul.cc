#include "matmul.h"
#include <algorithm>
#include <cstring>
#include <functional>
#include <memory>

extern "C" void emulated_parallel(size_t n, const std::function<void(size_t)> &run);

namespace {

// The accumulators of a tall × wide output tile fit in registers.
constexpr size_t tall = 16, wide = 6;
typedef float vector __attribute__((vector_size(32), aligned(32)));

float from_bf16(uint16_t b) {
	uint32_t u = (uint32_t)b << 16;
	float f;
	memcpy(&f, &u, 4);
	return f;
}

uint16_t to_bf16(float f) {
	uint32_t u;
	memcpy(&u, &f, 4);
	return (u & 0x7fffffff) > 0x7f800000 ? 0x7fff : (u + 0x7fff + (u >> 16 & 1)) >> 16;
}

float element(const void *p, bool bf16, size_t i) {
	return bf16 ? from_bf16(((const uint16_t *)p)[i]) : ((const float *)p)[i];
}

// pack stores rows [first, first+W) of x as k groups of W elements, padding with zeros beyond
// `rows`.
template <size_t W, class T, class Convert>
void pack(float *to, const T *x, int64_t row, int64_t col, size_t first, size_t rows, size_t k, Convert convert) {
	size_t w = std::min(W, rows - first);
	x += first * row;
	if (w < W) std::fill_n(to, W * k, 0);
	if (row == 1) {
		for (size_t q = 0; q < k; q++)
			for (size_t i = 0; i < w; i++) to[q * W + i] = convert(x[q * col + i]);
	} else {
		for (size_t q0 = 0; q0 < k; q0 += 16) // Blocking keeps `to` in cache.
			for (size_t i = 0; i < w; i++)
				for (size_t q = q0; q < std::min(q0 + 16, k); q++) to[q * W + i] = convert(x[i * row + q * col]);
	}
}

template <size_t W> void pack(float *to, Operand x, size_t first, size_t rows, size_t k) {
	int64_t row = x.transposed ? x.ld : 1, col = x.transposed ? 1 : x.ld;
	if (x.bf16) pack<W>(to, (const uint16_t *)x.p, row, col, first, rows, k, from_bf16);
	else pack<W>(to, (const float *)x.p, row, col, first, rows, k, [](float f) { return f; });
}

// tile accumulates k outer products of packed a and b.
void tile(vector (&sum)[wide][2], const float *a, const float *b, size_t k) {
	vector s[wide][2] = {};
	for (size_t q = 0; q < k; q++, a += tall, b += wide) {
		vector lo = ((const vector *)a)[0], hi = ((const vector *)a)[1];
#pragma GCC unroll 6
		for (size_t j = 0; j < wide; j++) s[j][0] += lo * b[j], s[j][1] += hi * b[j];
	}
	for (size_t j = 0; j < wide; j++) sum[j][0] += s[j][0], sum[j][1] += s[j][1];
}

struct Aligned {
	void operator()(float *p) const { operator delete[](p, std::align_val_t(64)); }
};
std::unique_ptr<float[], Aligned> buffer(size_t n) {
	return std::unique_ptr<float[], Aligned>(new (std::align_val_t(64)) float[n]);
}

} // namespace

void matmul(size_t m, size_t n, size_t k, int parts, float alpha, Operand a, Operand b, float beta, Operand c, void *d,
    int64_t ldd, bool bf16) {
	size_t columns = (n + wide - 1) / wide, rows = (m + tall - 1) / tall, part = (k + parts - 1) / parts;
	auto bs = buffer(columns * wide * k);
	// op(b)'s columns are the rows of its transpose.
	Operand bt = b;
	bt.transposed = !b.transposed;
	emulated_parallel(columns, [&](size_t j) { pack<wide>(&bs[j * wide * k], bt, j * wide, n, k); });
	emulated_parallel(rows, [&](size_t i) {
		static thread_local std::unique_ptr<float[], Aligned> as;
		static thread_local size_t size;
		if (size < tall * k) as = buffer(size = tall * k);
		pack<tall>(as.get(), a, i * tall, m, k);
		for (size_t j = 0; j < columns; j++) {
			vector sum[wide][2] = {};
			for (size_t q = 0; q < k; q += part)
				tile(sum, &as[q * tall], &bs[(j * k + q) * wide], std::min(part, k - q));
			for (size_t y = j * wide; y < std::min(n, (j + 1) * wide); y++)
				for (size_t x = i * tall; x < std::min(m, (i + 1) * tall); x++) {
					float v = alpha * ((const float *)sum[y - j * wide])[x - i * tall];
					if (beta != 0) v += beta * element(c.p, c.bf16, y * c.ld + x);
					if (bf16) ((uint16_t *)d)[y * ldd + x] = to_bf16(v);
					else ((float *)d)[y * ldd + x] = v;
				}
		}
	});
}
