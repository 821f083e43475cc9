//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
//
// static void dpt_exp(const dpt_kernels *k, float *y, const float *x, long n) {
//	k->exp(y, x, n);
// }
//
// static void dpt_log(const dpt_kernels *k, float *y, const float *x, long n) {
//	k->log(y, x, n);
// }
//
// static void dpt_sigmoid(const dpt_kernels *k, float *y, const float *x, long n) {
//	k->sigmoid(y, x, n);
// }
import "C"

import "unsafe"

// exp, log and sigmoid expose the vectorized math functions to tests.
func (e *executor) exp(y, x []float32) {
	C.dpt_exp(e.kernels, floats(y), floats(x), C.long(len(x)))
}

func (e *executor) log(y, x []float32) {
	C.dpt_log(e.kernels, floats(y), floats(x), C.long(len(x)))
}

func (e *executor) sigmoid(y, x []float32) {
	C.dpt_sigmoid(e.kernels, floats(y), floats(x), C.long(len(x)))
}

func floats(x []float32) *C.float { return (*C.float)(unsafe.Pointer(unsafe.SliceData(x))) }
