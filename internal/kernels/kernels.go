//go:build cgo && unix && (amd64 || arm64)

package kernels

// // In ISO mode, GCC does not contract a*b+c into a fused multiply-add. Debug information would
// // slow the compilation of the unrolled kernels considerably.
// #cgo CFLAGS: -std=c23 -O3 -g0 -Wall
// #include "kernels.h"
// extern const dpt_kernels dpt_kernels_baseline;
//
// static void dpt_matmul_double(const dpt_kernels *t, float *c, const float *a, const float *b,
//		long m, long k, long n, double *scratch) {
//	t->matmul_double(c, a, b, m, k, n, scratch);
// }
//
// static void dpt_matmul_float64(const dpt_kernels *t, double *c, const double *a, long row_stride,
//		long col_stride, const double *b, long m, long k, long n) {
//	t->matmul_float64(c, a, row_stride, col_stride, b, m, k, n);
// }
import "C"

import (
	"slices"
	"sync"
	"unsafe"

	_ "github.com/dptune/dpt/internal/kernels/c23" // It names the compiler that these flags need.
)

var tables = append(wideTables(), unsafe.Pointer(&C.dpt_kernels_baseline))

// Tables returns the dpt_kernels (see kernels.h) of each supported instruction set, fastest first.
func Tables() []unsafe.Pointer { return tables }

// Register appends a dpt_kernels to Tables. Call it only during initialization.
func Register(table unsafe.Pointer) { tables = append(tables, table) }

var scratchPool = sync.Pool{New: func() any { return new([]C.double) }}

// Matmul sets the row-major c [m,n] to a [m,k] · b [k,n], for positive sizes. It accumulates in
// float64, in order of increasing k.
func Matmul(c, a, b []float32, m, k, n int) {
	scratch := scratchPool.Get().(*[]C.double)
	defer scratchPool.Put(scratch)
	*scratch = slices.Grow(*scratch, C.DPT_DOUBLE_ROWS*k)
	C.dpt_matmul_double((*C.dpt_kernels)(tables[0]), floats(c[:m*n]), floats(a[:m*k]), floats(b[:k*n]),
		C.long(m), C.long(k), C.long(n), unsafe.SliceData(*scratch))
}

// MatmulFloat64 sets the row-major c [m,n] to a [m,k] · b [k,n], for positive sizes. It rounds each
// product, and sums in order of increasing k.
func MatmulFloat64(c []float64, a Strided, b []float64, m, k, n int) {
	left := a.Data[:(m-1)*a.RowStride+(k-1)*a.ColStride+1]
	C.dpt_matmul_float64((*C.dpt_kernels)(tables[0]), doubles(c[:m*n]), doubles(left), C.long(a.RowStride),
		C.long(a.ColStride), doubles(b[:k*n]), C.long(m), C.long(k), C.long(n))
}

func floats(x []float32) *C.float   { return dataOf[C.float](x) }
func doubles(x []float64) *C.double { return dataOf[C.double](x) }
func ints(x []int32) *C.int32_t     { return dataOf[C.int32_t](x) }
