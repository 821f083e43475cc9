// This file implements the norms, biases and activations.
#include "chunk.cuh"

struct Norm {
	Matrix y, r, x, weight;
	float eps;
};

// norm_row normalizes a row that the block holds in x. L is the weight's layout.
template <Layout L>
static __device__ inline void norm_row(const Matrix &y, const Matrix &r, const float (*x)[8], const Matrix &weight,
    float eps) {
	float g[HELD][8], squares = 0;
	EACH(i, HELD) load8<L>(g[i], weight, 0, held_col(i));
	EACH(i, HELD)
		EACH(j, 8) squares = fmaf(x[i][j], x[i][j], squares);
	float scale = rsqrt32(block_sum(squares) / y.cols + eps);
	if (threadIdx.x == 0) store(r, blockIdx.x, 0, scale);
	EACH(i, HELD) {
		EACH(j, 8) g[i][j] *= x[i][j] * scale;
		store8(y, blockIdx.x, held_col(i), g[i]);
	}
}

template <Layout X> static __device__ inline void norm_forward(const Norm &a) {
	float x[HELD][8];
	EACH(i, HELD) load8<X>(x[i], a.x, blockIdx.x, held_col(i));
	norm_row<X>(a.y, a.r, x, a.weight, a.eps);
}

// norm_forward computes r [n,1] = 1/√(mean(x²) + eps) and y [n,m] = x·r ∘ weight for each head.
KERNEL(norm_forward, Norm, 512) {
	Norm head = {head_of(a.y), head_of(a.r), head_of(a.x), a.weight, a.eps};
	if (layout(head.x) == FLOATS && layout(head.weight) == FLOATS) norm_forward<FLOATS>(head);
	else norm_forward<ANY>(head);
}

struct AddNorm {
	Matrix sum, y, r, x, delta, weight;
	float eps;
};

template <Layout X, Layout Delta> static __device__ inline void add_norm_forward(const AddNorm &a) {
	float x[HELD][8], delta[HELD][8];
	EACH(i, HELD) {
		load8<X>(x[i], a.x, blockIdx.x, held_col(i));
		load8<Delta>(delta[i], a.delta, blockIdx.x, held_col(i));
	}
	EACH(i, HELD) {
		EACH(j, 8) {
			x[i][j] += delta[i][j];
			if (a.sum.bf16) x[i][j] = from_bf16(to_bf16(x[i][j])); // Normalize the rounded sum.
		}
		store8(a.sum, blockIdx.x, held_col(i), x[i]);
	}
	norm_row<X>(a.y, a.r, x, a.weight, a.eps);
}

// add_norm_forward computes sum [n,m] = x + delta and normalizes it.
KERNEL(add_norm_forward, AddNorm, 512) {
	bool x = layout(a.x) == FLOATS && layout(a.weight) == FLOATS;
	Layout delta = layout(a.delta);
	if (x && delta == FLOATS) add_norm_forward<FLOATS, FLOATS>(a);
	else if (x && delta == HALVES) add_norm_forward<FLOATS, HALVES>(a);
	else add_norm_forward<ANY, ANY>(a);
}

struct NormBackward {
	Matrix dx, dy, x, r, weight;
	Matrix rounded; // an optional copy of dx; only norm_backward writes it
};

template <Layout X, Layout DY> static __device__ inline void norm_backward(const NormBackward &a) {
	float x[HELD][8], dy[HELD][8], dx[HELD][8], weight[HELD][8], r = load(a.r, blockIdx.x, 0), dot = 0;
	EACH(i, HELD) {
		load8<X>(x[i], a.x, blockIdx.x, held_col(i));
		load8<DY>(dy[i], a.dy, blockIdx.x, held_col(i));
		load8<X>(dx[i], a.dx, blockIdx.x, held_col(i));
		load8<X>(weight[i], a.weight, 0, held_col(i));
	}
	EACH(i, HELD) {
		EACH(j, 8) {
			dy[i][j] *= weight[i][j];
			dot = fmaf(x[i][j], dy[i][j], dot);
		}
	}
	float c = block_sum(dot) / a.x.cols * r * r * r;
	EACH(i, HELD) {
		EACH(j, 8) dx[i][j] += r * dy[i][j] - c * x[i][j];
		store8(a.dx, blockIdx.x, held_col(i), dx[i]);
		if (a.rounded.cols) store8(a.rounded, blockIdx.x, held_col(i), dx[i]);
	}
}

// norm_backward computes dx [n,m] += r·(weight∘dy) − x·r³·mean(x∘weight∘dy) for each head.
KERNEL(norm_backward, NormBackward, 512) {
	NormBackward head = {head_of(a.dx), head_of(a.dy), head_of(a.x), head_of(a.r), a.weight, head_of(a.rounded)};
	bool x = layout(head.x) == FLOATS && layout(head.dx) == FLOATS && layout(head.weight) == FLOATS;
	Layout dy = layout(head.dy);
	if (x && dy == FLOATS) norm_backward<FLOATS, FLOATS>(head);
	else if (x && dy == HALVES) norm_backward<FLOATS, HALVES>(head);
	else norm_backward<ANY, ANY>(head);
}

struct LayerNorm {
	Matrix y, c, r, x, delta, weight, bias;
	float eps;
};

// layer_norm_forward centers x + delta into c [n,m], and computes r [n,1] = 1/√(mean(c²) + eps) and
// y [n,m] = c·r ∘ weight + bias.
KERNEL(layer_norm_forward, LayerNorm, 512) {
	float x[HELD][8], sum = 0, squares = 0;
	EACH(i, HELD) {
		float delta[8];
		load8(x[i], a.x, blockIdx.x, held_col(i));
		load8(delta, a.delta, blockIdx.x, held_col(i));
		EACH(j, 8) sum += x[i][j] += delta[j];
	}
	float mean = block_sum(sum) / a.x.cols;
	EACH(i, HELD) {
		EACH(j, 8) {
			x[i][j] = held_col(i) + j < a.x.cols ? x[i][j] - mean : 0;
			squares = fmaf(x[i][j], x[i][j], squares);
		}
		store8(a.c, blockIdx.x, held_col(i), x[i]);
	}
	float r = rsqrt32(block_sum(squares) / a.x.cols + a.eps);
	if (threadIdx.x == 0) store(a.r, blockIdx.x, 0, r);
	EACH(i, HELD) {
		float weight[8], y[8];
		load8(weight, a.weight, 0, held_col(i));
		load8(y, a.bias, 0, held_col(i));
		EACH(j, 8) y[j] = fmaf(x[i][j] * r, weight[j], y[j]);
		store8(a.y, blockIdx.x, held_col(i), y);
	}
}

// layer_norm_backward computes dx [n,m] = r·(d − mean(d)) − x·r³·mean(x∘d) for d = weight∘dy and a
// centered x.
KERNEL(layer_norm_backward, NormBackward, 512) {
	float x[HELD][8], d[HELD][8], r = load(a.r, blockIdx.x, 0), sum = 0, dot = 0;
	EACH(i, HELD) {
		float weight[8];
		load8(x[i], a.x, blockIdx.x, held_col(i));
		load8(d[i], a.dy, blockIdx.x, held_col(i));
		load8(weight, a.weight, 0, held_col(i));
		EACH(j, 8) {
			sum += d[i][j] *= weight[j];
			dot = fmaf(x[i][j], d[i][j], dot);
		}
	}
	float mean = block_sum(sum) / a.x.cols;
	float along = block_sum(dot) / a.x.cols * r * r * r;
	EACH(i, HELD) {
		EACH(j, 8) d[i][j] = r * (d[i][j] - mean) - along * x[i][j];
		store8(a.dx, blockIdx.x, held_col(i), d[i]);
	}
}

struct Unary {
	Matrix y, x;
};

// add_bias adds x [1,m] to each row of y.
KERNEL(add_bias, Unary, 256) {
	Chunk c = chunk_of(a.y.rows, a.y.cols);
	if (!c.exists) return;
	float y[8], bias[8];
	load8(y, a.y, c.row, c.col);
	load8(bias, a.x, 0, c.col);
	EACH(j, 8) y[j] += bias[j];
	store8(a.y, c.row, c.col, y);
}

// normal_cdf returns Φ(x) and sets bell to exp(−x²/2). The tail Φ(−|x|) is bell times a polynomial
// in t = 1/(1 + 0.28|x|), a minimax fit whose absolute error is 2e-9.
static __device__ inline float normal_cdf(float x, float &bell) {
	float t = 1 / fmaf(fabsf(x), 0.28f, 1), p = 0.0382530527f;
	p = fmaf(p, t, -0.208685455f);
	p = fmaf(p, t, 0.377552014f);
	p = fmaf(p, t, -0.225798954f);
	p = fmaf(p, t, 0.228305154f);
	p = fmaf(p, t, 0.0605050729f);
	p = fmaf(p, t, 0.118645064f);
	p = fmaf(p, t, 0.111224049f);
	bell = exp32(-0.5f * x * x);
	float tail = p * t * bell;
	return x > 0 ? 1 - tail : tail;
}

// gelu computes y = x·Φ(x).
KERNEL(gelu, Unary, 256) {
	Chunk c = chunk_of(a.y.rows, a.y.cols);
	if (!c.exists) return;
	float x[8], bell;
	load8(x, a.x, c.row, c.col);
	EACH(j, 8) x[j] *= normal_cdf(x[j], bell);
	store8(a.y, c.row, c.col, x);
}

struct GELUBackward {
	Matrix dx, dy, x;
};

KERNEL(gelu_backward, GELUBackward, 256) {
	Chunk c = chunk_of(a.x.rows, a.x.cols);
	if (!c.exists) return;
	float x[8], d[8];
	load8(x, a.x, c.row, c.col);
	load8(d, a.dy, c.row, c.col);
	EACH(j, 8) {
		float bell, cdf = normal_cdf(x[j], bell);
		d[j] *= fmaf(0.3989422804f * x[j], bell, cdf); // The constant is 1/√(2π).
	}
	store8(a.dx, c.row, c.col, d);
}

struct ReLU {
	Matrix y, x;
	uint8_t *positive; // optional
	int bytes;         // row stride of the mask
};

// relu computes y = max(x, 0) and propagates NaN. It stores the mask x > 0 in one byte per chunk.
KERNEL(relu, ReLU, 256) {
	Chunk c = chunk_of(a.x.rows, a.x.cols);
	if (!c.exists) return;
	float x[8];
	load8(x, a.x, c.row, c.col);
	int bits = 0;
	EACH(j, 8) {
		bits |= (x[j] > 0) << j;
		x[j] = x[j] <= 0 ? 0 : x[j];
	}
	if (a.positive) a.positive[(size_t)c.row * a.bytes + c.col / 8] = bits;
	store8(a.y, c.row, c.col, x);
}

struct ReLUBackward {
	Matrix dx, dy;
	const uint8_t *positive;
	int bytes;
};

KERNEL(relu_backward, ReLUBackward, 256) {
	Chunk c = chunk_of(a.dx.rows, a.dx.cols);
	if (!c.exists) return;
	float x[8];
	load8(x, a.dy, c.row, c.col);
	int bits = a.positive[(size_t)c.row * a.bytes + c.col / 8];
	EACH(j, 8) x[j] = bits >> j & 1 ? x[j] : 0;
	store8(a.dx, c.row, c.col, x);
}

// GELU is the tanh approximation. value also stores the derivative in slope.
struct GELU {
	static __device__ inline float value(float x, float &slope) {
		const float scale = 0.7978845608f, cubic = 0.044715f; // scale is √(2/π)
		float t = tanh32(scale * (x + cubic * x * x * x));
		slope = 0.5f * (1 + t) + 0.5f * x * (1 - t * t) * (scale * (1 + 3 * cubic * x * x));
		return 0.5f * x * (1 + t);
	}
};

struct SiLU {
	static __device__ inline float value(float x, float &slope) {
		float s = 1 / (1 + exp32(-x));
		slope = s * (1 + x * (1 - s));
		return x * s;
	}
};

struct Gated {
	Matrix y, gate, up;
};

// gated computes y = F(gate) ∘ up.
template <class F, Layout L> static __device__ inline void gated(const Gated &a) {
	Chunk c = chunk_of(a.y.rows, a.y.cols);
	if (!c.exists) return;
	float gate[8], up[8], slope;
	load8<L>(gate, a.gate, c.row, c.col);
	load8<L>(up, a.up, c.row, c.col);
	EACH(j, 8) up[j] *= F::value(gate[j], slope);
	store8(a.y, c.row, c.col, up);
}

template <class F> static __device__ inline void gated(const Gated &a) {
	if (layout(a.gate) == HALVES && layout(a.up) == HALVES) gated<F, HALVES>(a);
	else gated<F, ANY>(a);
}

KERNEL(gated_gelu, Gated, 256) { gated<GELU>(a); }
KERNEL(gated_silu, Gated, 256) { gated<SiLU>(a); }

struct GatedBackward {
	Matrix dgate, dup, dy, gate, up;
};

template <class F, Layout L> static __device__ inline void gated_backward(const GatedBackward &a) {
	Chunk c = chunk_of(a.dy.rows, a.dy.cols);
	if (!c.exists) return;
	float dy[8], gate[8], up[8];
	load8<L>(dy, a.dy, c.row, c.col);
	load8<L>(gate, a.gate, c.row, c.col);
	load8<L>(up, a.up, c.row, c.col);
	EACH(j, 8) {
		float slope, y = F::value(gate[j], slope);
		gate[j] = dy[j] * up[j] * slope;
		up[j] = dy[j] * y;
	}
	store8(a.dgate, c.row, c.col, gate);
	store8(a.dup, c.row, c.col, up);
}

template <class F> static __device__ inline void gated_backward(const GatedBackward &a) {
	if (layout(a.dy) == HALVES && layout(a.gate) == HALVES && layout(a.up) == HALVES) gated_backward<F, HALVES>(a);
	else gated_backward<F, ANY>(a);
}

KERNEL(gated_gelu_backward, GatedBackward, 256) { gated_backward<GELU>(a); }
KERNEL(gated_silu_backward, GatedBackward, 256) { gated_backward<SiLU>(a); }

struct NormWeightParts {
	Matrix parts, dy, x, r;
	int rows; // rows of x per partial sum
};

template <Layout X, Layout DY> static __device__ inline void norm_weight_parts(const NormWeightParts &a) {
	Chunk c = chunk_of(a.parts.rows, a.parts.cols);
	if (!c.exists) return;
	float sum[8] = {0, 0, 0, 0, 0, 0, 0, 0};
	int from = c.row * a.rows, end = min(from + a.rows, a.x.rows);
#pragma unroll 4
	for (int i = from; i < end; i++) {
		float dy[8], x[8], r = load(a.r, i, 0);
		load8<DY>(dy, a.dy, i, c.col);
		load8<X>(x, a.x, i, c.col);
		EACH(j, 8) sum[j] = fmaf(dy[j] * r, x[j], sum[j]);
	}
	store8(a.parts, c.row, c.col, sum);
}

// norm_weight_parts sums dy∘x·r over the p-th group of rows, in order, into row p of parts.
KERNEL(norm_weight_parts, NormWeightParts, 128) {
	Layout x = layout(a.x), dy = layout(a.dy);
	if (x == FLOATS && dy == FLOATS) norm_weight_parts<FLOATS, FLOATS>(a);
	else if (x == FLOATS && dy == HALVES) norm_weight_parts<FLOATS, HALVES>(a);
	else norm_weight_parts<ANY, ANY>(a);
}

struct AddParts {
	Matrix sum, parts;
};

// add_parts adds the rows of parts to sum [1,m] in order, with one thread per column.
KERNEL(add_parts, AddParts, 128) {
	int col = blockIdx.x * blockDim.x + threadIdx.x;
	if (col >= a.sum.cols) return;
	float sum = load(a.sum, 0, col);
#pragma unroll 8
	for (int i = 0; i < a.parts.rows; i++) sum += load(a.parts, i, col);
	store(a.sum, 0, col, sum);
}

struct Rotate {
	Matrix x, rotations;
	float sign;
};

// rotate applies rotary position embeddings to x [n, heads·d], given the cosines and sines in
// rotations [n,d]. Each thread rotates up to 8 pairs of one head.
KERNEL(rotate, Rotate, 256) {
	int d = a.rotations.cols, half = d / 2, heads = a.x.cols / d;
	Chunk c = chunk_of(a.x.rows * heads, half);
	if (!c.exists) return;
	int row = c.row / heads, col = c.row % heads * d + c.col, count = half - c.col;
	float low[8], high[8], cosines[8], sines[8];
	load8(low, a.x, row, col, count);
	load8(high, a.x, row, col + half, count);
	load8(cosines, a.rotations, row, c.col, count);
	load8(sines, a.rotations, row, c.col + half, count);
	EACH(j, 8) {
		float u = low[j], v = high[j], sine = a.sign * sines[j];
		low[j] = u * cosines[j] - v * sine, high[j] = v * cosines[j] + u * sine;
	}
	store8(a.x, row, col, low, count);
	store8(a.x, row, col + half, high, count);
}
