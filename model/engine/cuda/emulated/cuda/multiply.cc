#include "threads.h"

namespace emulated {

typedef uint32_t pairs __attribute__((vector_size(32))); // bfloat16 pairs
typedef float row __attribute__((vector_size(32)));

static row first(pairs p) { return (row)(p << 16); }
static row second(pairs p) { return (row)(p & 0xffff0000); }

// Four lanes hold a row of a or c, or a column of b, in order.
void multiply_tiles(Warp &w) {
	alignas(32) float a[16][16];
	row b[16];
	for (int i = 0; i < 4; i++)
		for (int g = 0; g < 8; g += 2) { // two rows
			pairs p = ((const pairs *)w.a[i])[g / 2];
			float *to = &a[g + i % 2 * 8][i / 2 * 8];
			*(row *)to = __builtin_shuffle(first(p), second(p), pairs{0, 8, 1, 9, 2, 10, 3, 11});
			*(row *)(to + 16) = __builtin_shuffle(first(p), second(p), pairs{4, 12, 5, 13, 6, 14, 7, 15});
		}
	for (int i = 0; i < 2; i++) {
		const pairs *p = (const pairs *)w.b[i], even{0, 4, 8, 12, 1, 5, 9, 13}, odd{2, 6, 10, 14, 3, 7, 11, 15};
		const pairs low{0, 1, 2, 3, 8, 9, 10, 11}, high{4, 5, 6, 7, 12, 13, 14, 15};
		pairs x = __builtin_shuffle(p[0], p[1], even), y = __builtin_shuffle(p[2], p[3], even);
		pairs z = __builtin_shuffle(p[0], p[1], odd), u = __builtin_shuffle(p[2], p[3], odd);
		pairs transposed[4] = {__builtin_shuffle(x, y, low), __builtin_shuffle(x, y, high),
		    __builtin_shuffle(z, u, low), __builtin_shuffle(z, u, high)};
		for (int t = 0; t < 4; t++)
			b[i * 8 + t * 2] = first(transposed[t]), b[i * 8 + t * 2 + 1] = second(transposed[t]);
	}
	row *c = (row *)w.c;
	for (int i = 0; i < 16; i += 4) {
		row c0 = c[i], c1 = c[i + 1], c2 = c[i + 2], c3 = c[i + 3];
		for (int k = 0; k < 16; k++) {
			c0 += a[i][k] * b[k];
			c1 += a[i + 1][k] * b[k];
			c2 += a[i + 2][k] * b[k];
			c3 += a[i + 3][k] * b[k];
		}
		c[i] = c0, c[i + 1] = c1, c[i + 2] = c2, c[i + 3] = c3;
	}
}

} // namespace emulated
