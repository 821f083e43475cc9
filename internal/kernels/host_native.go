//go:build cgo && unix && (amd64 || arm64)

package kernels

// #include "kernels.h"
//
// // Go cannot call a function pointer.
// static bool call_all_finite(const dpt_kernels *t, const float *x, long n) { return t->all_finite(x, n); }
//
// static float call_largest(const dpt_kernels *t, const float *x, long n) { return t->largest(x, n); }
//
// static double call_sum_squares(const dpt_kernels *t, const float *x, long n) { return t->sum_squares(x, n); }
//
// static void call_scale(const dpt_kernels *t, float *x, long n, float factor) { t->scale_floats(x, n, factor); }
//
// static void call_adamw(const dpt_kernels *t, float *params, float *first, float *second, const float *grad,
//		long n, dpt_adamw k) {
//	t->adamw(params, first, second, grad, n, k);
// }
//
// static dpt_fixed_status call_add_fixed(const dpt_kernels *t, uint64_t *words, const float *values, long n) {
//	return t->add_fixed(words, values, n);
// }
//
// static void call_divide_fixed(const dpt_kernels *t, float *dst, const uint64_t *words, long n, double divisor) {
//	t->divide_fixed(dst, words, n, divisor);
// }
//
// static void call_divide_pair(const dpt_kernels *t, float *dst, const float *a, const float *b, long n,
//		double divisor) {
//	t->divide_pair(dst, a, b, n, divisor);
// }
//
// static void call_round_fixed(const dpt_kernels *t, uint64_t *words, long n, int bits) {
//	t->round_fixed(words, n, bits);
// }
//
// static void call_add_columns(const dpt_kernels *t, int32_t *sum, const int32_t *columns, const int32_t *weights,
//		long rows, long cols) {
//	t->add_columns(sum, columns, weights, rows, cols);
// }
//
// static void call_dot_columns(const dpt_kernels *t, int64_t *dots, const int32_t *columns, long stride,
//		const int32_t *x, long rows, long cols) {
//	t->dot_columns(dots, columns, stride, x, rows, cols);
// }
//
// static void call_orthogonalize(const dpt_kernels *t, double *stack, long count, long rows, long cols, long n,
//		double *scratch) {
//	t->orthogonalize(stack, count, rows, cols, n, scratch);
// }
//
// static void call_transpose(const dpt_kernels *t, float *dst, const float *src, long rows, long cols) {
//	t->transpose_floats(dst, src, rows, cols);
// }
import "C"

import "unsafe"

// Host is the fastest implementation of the loops that this CPU supports.
var Host = Native(tables[0])

// native implements Loops with the C kernels of one instruction set. It slices each argument to the
// length that the kernel accesses, because C checks no bounds.
type native struct{ table *C.dpt_kernels }

// Native returns the loops of one of the [Tables].
func Native(table unsafe.Pointer) Loops { return native{(*C.dpt_kernels)(table)} }

func (t native) AllFinite(x []float32) bool {
	return bool(C.call_all_finite(t.table, floats(x), C.long(len(x))))
}

func (t native) Largest(x []float32) float32 {
	return float32(C.call_largest(t.table, floats(x), C.long(len(x))))
}

func (t native) SumSquares(x []float32) float64 {
	return float64(C.call_sum_squares(t.table, floats(x), C.long(len(x))))
}

func (t native) Scale(x []float32, factor float32) {
	C.call_scale(t.table, floats(x), C.long(len(x)), C.float(factor))
}

func (t native) AdamW(params, first, second, grad []float32, k AdamWScalars) {
	scalars := C.dpt_adamw{
		decay: C.float(k.Decay), weight1: C.float(k.Weight1), weight2: C.float(k.Weight2), beta2: C.float(k.Beta2),
		step_size: C.float(k.StepSize), root2: C.float(k.Root2), epsilon: C.float(k.Epsilon),
	}
	n := len(grad)
	C.call_adamw(t.table, floats(params[:n]), floats(first[:n]), floats(second[:n]), floats(grad), C.long(n), scalars)
}

func (t native) AddFixed(words []uint64, values []float32) (largest float32, overflow bool) {
	n := len(values)
	status := C.call_add_fixed(t.table, dataOf[C.uint64_t](words[:2*n]), floats(values), C.long(n))
	return float32(status.largest), bool(status.overflow)
}

func (t native) DivideFixed(dst []float32, words []uint64, divisor float64) {
	n := len(dst)
	C.call_divide_fixed(t.table, floats(dst), dataOf[C.uint64_t](words[:2*n]), C.long(n), C.double(divisor))
}

func (t native) DividePair(dst, a, b []float32, divisor float64) {
	n := len(dst)
	if b != nil {
		b = b[:n]
	}
	C.call_divide_pair(t.table, floats(dst), floats(a[:n]), floats(b), C.long(n), C.double(divisor))
}

func (t native) RoundFixed(words []uint64, bits uint8) {
	n := len(words) / 2
	if n > C.DPT_ROUNDING_BLOCK {
		panic("kernels: RoundFixed: more than one block")
	}
	C.call_round_fixed(t.table, dataOf[C.uint64_t](words), C.long(n), C.int(bits))
}

func (t native) AddColumns(sum, columns, weights []int32) {
	rows, cols := len(sum), len(weights)
	C.call_add_columns(t.table, ints(sum), ints(columns[:rows*cols]), ints(weights), C.long(rows), C.long(cols))
}

func (t native) DotColumns(dots []int64, columns []int32, stride int, x []int32) {
	rows, cols := len(x), len(dots)
	columns = columns[:max(0, (cols-1)*stride+rows)]
	C.call_dot_columns(t.table, dataOf[C.int64_t](dots), ints(columns), C.long(stride), ints(x),
		C.long(rows), C.long(cols))
}

func (t native) Orthogonalize(stack []float64, rows, cols, n int) {
	if n > cols {
		panic("kernels: Orthogonalize: more elements than columns")
	}
	scratch := make([]float64, C.DPT_JACOBI_LANES*rows*cols)
	C.call_orthogonalize(t.table, dataOf[C.double](stack), C.long(len(stack)/(rows*cols)), C.long(rows),
		C.long(cols), C.long(n), dataOf[C.double](scratch))
}

func (t native) Transpose(dst, src []float32, rows, cols int) {
	C.call_transpose(t.table, floats(dst), floats(src), C.long(rows), C.long(cols))
}
