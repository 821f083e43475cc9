// This header declares the native kernels. Each instruction set has its own function table,
// compiled from kernels_impl.h.

#ifndef DPT_KERNELS_H
#define DPT_KERNELS_H

#include <stddef.h>
#include <stdint.h>

#include "gemm.h" // DPT_F32, DPT_BF16, dpt_layout

// dpt_mat is a matrix of type dt with element (i, j) at p[i*ld + j].
typedef struct {
	void *p;
	long ld;
	int dt;
} dpt_mat;

// dpt_bits is a bit matrix with a row stride of ld bytes, least significant bit first.
typedef struct {
	uint8_t *p;
	long ld;
} dpt_bits;

enum {
	DPT_COPY, // y = x
	DPT_ADD, // y += x
	DPT_ZERO,
	DPT_SCALE, // y *= s
	DPT_NORM,
	DPT_ADD_NORM,
	DPT_NORM_BACKWARD,
	DPT_RELU,
	DPT_RELU_BACKWARD,
	DPT_GATED_GELU,
	DPT_GATED_GELU_BACKWARD,
	DPT_GATED_SILU,
	DPT_GATED_SILU_BACKWARD,
	DPT_CROSS_ENTROPY,
	DPT_CROSS_ENTROPY_BACKWARD,
	DPT_EMBED,
	DPT_GATHER,
	DPT_SCATTER,
	DPT_ARGMAX,
};

// dpt_rows is a row-wise op; the op's function documents which members it uses. cols is the width
// of its narrowest matrix operand.
typedef struct {
	int op;
	long cols;
	dpt_mat y, y2, x, x2;
	dpt_mat r; // [rows, 1], float32
	dpt_bits bits; // optional; p may be NULL
	const float *weight;
	const int32_t *ids;
	int32_t *out;
	double eps, s;
} dpt_rows;

// dpt_embed_backward is the sum of rows of dx into rows of dprompt.
typedef struct {
	dpt_mat dprompt, dx;
	long prompt_rows, n;
	const int32_t *ids;
} dpt_embed_backward;

// dpt_attn is attention over segments. lse is float32; bias, which may be NULL, holds hi-lo+1
// values per head.
typedef struct {
	dpt_mat q, k, v, out, lse, dout, dq, dk, dv;
	long heads, d;
	const float *bias;
	long lo, hi;
	const long *segments; // per segment: first query, queries, first key, keys, offset
	int causal, backward;
	int shared; // backward adds the gradients of both k and v to dk
} dpt_attn;

// dpt_weight_gradient is dw [out,in] += dyᵀ·x over n rows; dw is float32.
typedef struct {
	dpt_mat dw, dy, x;
	long out, in, n;
	int bf16; // operands may be rounded to bfloat16
} dpt_weight_gradient;

// dpt_norm_weight_gradient is dg [1,·] += Σ dy∘x·r over n rows; dg and r are float32.
typedef struct {
	dpt_mat dg, dy, x, r;
	long n;
} dpt_norm_weight_gradient;

// dpt_matmul describes y = x·w or y += x·w for weights w [k,·] packed in consecutive panels. x has
// the weights' type; bfloat16 rows are zero-padded to an even length. Accumulation is in float32.
typedef struct {
	dpt_mat y, x;
	const void *w;
	long k;
	int add;
} dpt_matmul;

typedef struct {
	const char *name;
	void (*rows)(const dpt_rows *a, long from, long to);
	// Columns [from, to), at most 64 of them; scratch holds prompt_rows*64 floats.
	void (*embed_backward)(const dpt_embed_backward *a, long from, long to, void *scratch);
	// Part s*heads + h is head h of segment s.
	void (*attention)(const dpt_attn *a, long part, void *scratch);
	// Bytes of scratch memory, 64-byte aligned, for segments of at most that many queries and keys.
	size_t (*attention_scratch)(const dpt_attn *a, long queries, long keys);
	// Gradients of weights: see train_impl.h. Part i of weight_gradient is rows 96·i to 96·(i+1)
	// of dw.
	void (*weight_gradient)(const dpt_weight_gradient *a, long part, void *scratch);
	size_t (*weight_gradient_scratch)(void);
	void (*norm_weight_gradient)(const dpt_norm_weight_gradient *a, long from, long to);
	void (*bias_gradient)(const dpt_attn *a, long head, long segments, void *scratch);
	size_t (*bias_gradient_scratch)(const dpt_attn *a, long queries, long keys);
	// pack packs columns [first, last), where column j starts at w + j*ld, and zeroes the padding.
	// Both bounds must be multiples of nb, except that last may be n.
	void (*pack)(const dpt_layout *to, void *dst, const float *w, long ld, long first, long last);
	// This function sets dst(at+i, j) = src(i0+j, j0+i) for i < rows and all j. It leaves padding
	// untouched, and the dtypes must match.
	void (*transpose_packed)(const dpt_layout *from, const void *src, long i0, long j0, long rows, const dpt_layout *to, void *dst, long at);
	// The native matmuls are indexed by weight dtype, and NULL where oneDNN is faster. Results are
	// independent of the row count.
	void (*matmul[2])(const dpt_matmul *p, long rows, long cols);
	long panel; // panel width in columns
	// For tests: y = exp(x), log(x), tanh(x).
	void (*exp)(float *y, const float *x, long n);
	void (*log)(float *y, const float *x, long n);
	void (*tanh)(float *y, const float *x, long n);
} dpt_kernels;

// dpt_kernels_count returns the number of supported instruction sets. dpt_kernels_get returns the
// i-th, fastest first.
int dpt_kernels_count(void);
const dpt_kernels *dpt_kernels_get(int i);

// dpt_matrix_units reports whether the CPU supports AMX, which only oneDNN uses.
int dpt_matrix_units(void);

#endif
