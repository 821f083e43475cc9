//go:build gpu && cgo

package driver

// #cgo noescape lt_multiply
// #cgo nocallback lt_multiply
// #include "lt.h"
import "C"

import (
	"fmt"
	"os"
	"unsafe"
)

// Lt is a cuBLASLt handle for one GPU.
type Lt struct {
	d       *Device
	lt      *C.lt
	version string
}

// LtMatmul describes row-major y [Rows,Cols] = x [Rows,Depth]·w or y += x·w, with float32
// accumulation. w is [Depth,Cols], or [Cols,Depth] if Transposed.
//
// Rows must be 16-byte aligned. YLd, XLd and WLd are strides in elements.
type LtMatmul struct {
	Rows, Cols, Depth int
	YLd, XLd, WLd     int
	Transposed        bool
	BF16              bool // x and w are bfloat16, else float32
	YBF16             bool // y is bfloat16
	Accumulate        bool
}

// LtAlgorithm is an opaque algorithm descriptor, valid for one version of cuBLASLt.
type LtAlgorithm [64]byte

// noLibrary is the value of DPT_LIBCUBLASLT that disables cuBLASLt.
const noLibrary = "none"

// Lt opens cublasLt: the library that DPT_LIBCUBLASLT names, or else the newest that is installed
// and runs with the driver. It returns nil if DPT_LIBCUBLASLT is none.
func (d *Device) Lt() (*Lt, error) {
	if os.Getenv("DPT_LIBCUBLASLT") == noLibrary {
		return nil, nil
	}
	library, name, err := openCublasLt(d.info.Driver)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	var reason [512]C.char
	lt := C.lt_open(&d.gpu, library, &reason[0], C.size_t(len(reason)))
	if lt == nil {
		return nil, fmt.Errorf("start %s on %s: %s", name, d.info.Name, C.GoString(&reason[0]))
	}
	v := int(C.lt_version(lt)) // 120901 for 12.9.1
	return &Lt{d: d, lt: lt, version: fmt.Sprintf("%d.%d.%d", v/10000, v/100%100, v%100)}, nil
}

// Version returns a version such as "12.9.1".
func (l *Lt) Version() string { return l.version }

// Close destroys the handle. It must be called before the device is closed.
func (l *Lt) Close() {
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	C.lt_close(&l.d.gpu, l.lt)
}

// Algorithms returns the heuristically fastest algorithms that use neither a workspace nor split-K,
// best first.
func (l *Lt) Algorithms(p LtMatmul) ([]LtAlgorithm, error) {
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	var found [C.LT_MOST]LtAlgorithm
	var count C.int
	c := p.c()
	status := C.lt_algorithms(&l.d.gpu, l.lt, &c, (*C.lt_algorithm)(unsafe.Pointer(&found)), C.LT_MOST, &count)
	if status != 0 && status != C.LT_NOT_SUPPORTED {
		return nil, l.error(p, status)
	}
	return found[:count], nil
}

// Multiply launches a matmul with an algorithm that may have been selected for a different row
// count. It fails if the algorithm does not support p.
func (l *Lt) Multiply(p LtMatmul, a *LtAlgorithm, y, x, w Pointer) error {
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	if l.d.err != nil {
		return nil
	}
	c := p.c()
	status := C.lt_multiply(&l.d.gpu, l.lt, &c, (*C.lt_algorithm)(unsafe.Pointer(a)),
		C.uint64_t(y), C.uint64_t(x), C.uint64_t(w))
	if status != 0 {
		return l.error(p, status)
	}
	return nil
}

func (l *Lt) error(p LtMatmul, status C.int) error {
	return fmt.Errorf("cublasLt %s rejected a matmul of %d×%d and %d×%d: status %d (%s)",
		l.version, p.Rows, p.Depth, p.Depth, p.Cols, int(status), C.GoString(C.lt_reason(l.lt, status)))
}

func (p LtMatmul) c() C.lt_matmul {
	flag := func(b bool) C.int {
		if b {
			return 1
		}
		return 0
	}
	return C.lt_matmul{
		rows:       C.int64_t(p.Rows),
		cols:       C.int64_t(p.Cols),
		depth:      C.int64_t(p.Depth),
		y_ld:       C.int64_t(p.YLd),
		x_ld:       C.int64_t(p.XLd),
		w_ld:       C.int64_t(p.WLd),
		transposed: flag(p.Transposed),
		bf16:       flag(p.BF16),
		y_bf16:     flag(p.YBF16),
		accumulate: flag(p.Accumulate),
	}
}
