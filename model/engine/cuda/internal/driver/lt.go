//go:build gpu && cgo

package driver

// #cgo noescape lt_multiply
// #cgo nocallback lt_multiply
// #include "lt.h"
import "C"

import (
	"cmp"
	"fmt"
	"unsafe"
)

// Lt is a cuBLASLt handle for one GPU.
type Lt struct {
	d         *Device
	lt        *C.lt
	version   string
	workspace Pointer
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

// startLt creates a handle with the first library that works on this GPU.
func (d *Device) startLt(libraries []ltLibrary) (*Lt, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	var first error
	for _, l := range libraries {
		version := fmt.Sprintf("%d.%d.%d", l.version/10000, l.version/100%100, l.version%100)
		if d.info.Major >= 10 && l.version < 120800 {
			first = cmp.Or(first, fmt.Errorf("%s has version %s, want 12.8 or later for %s",
				l.name, version, d.info.Name))
			continue
		}
		var reason [512]C.char
		var status C.int
		if lt := C.lt_open(d.gpu, l.handle, &status, &reason[0], C.size_t(len(reason))); lt != nil {
			return &Lt{d: d, lt: lt, version: version}, nil
		}
		if status == C.LT_ALLOC_FAILED {
			return nil, fmt.Errorf("start %s on %s: %w", l.name, d.info.Name, ErrOutOfMemory)
		}
		first = cmp.Or(first, fmt.Errorf("start %s on %s: %s", l.name, d.info.Name, C.GoString(&reason[0])))
	}

	return nil, first
}

// AllocWorkspace gives the handle the workspace that the documentation of cublasSetWorkspace
// recommends, without which recent GPUs lack their fastest algorithms. Its size affects the choice
// of algorithms, so it never depends on the free memory. The error may wrap ErrOutOfMemory.
func (l *Lt) AllocWorkspace() (err error) {
	const hopper = 9
	size := 4 << 20
	if l.d.info.Major >= hopper {
		size = 32 << 20
	}

	l.workspace, err = l.d.Alloc(size)
	if err != nil {
		return fmt.Errorf("cuBLASLt's workspace: %w", err)
	}
	C.lt_set_workspace(l.lt, C.uint64_t(l.workspace), C.uint64_t(size))
	return nil
}

// Version returns a version such as "12.9.1".
func (l *Lt) Version() string { return l.version }

// Close destroys the handle. It must be called before the device is closed.
func (l *Lt) Close() {
	l.d.Release(l.workspace)
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	C.lt_close(l.d.gpu, l.lt)
}

// Algorithms returns the heuristically fastest algorithms that fit in the workspace and do not use
// split-K, best first.
func (l *Lt) Algorithms(p LtMatmul) ([]LtAlgorithm, error) {
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	var found [C.LT_LIMIT]LtAlgorithm
	var count C.int
	c := p.c()
	status := C.lt_algorithms(l.d.gpu, l.lt, &c, (*C.lt_algorithm)(unsafe.Pointer(&found)), C.LT_LIMIT, &count)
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

	l.d.usedLt = true
	c := p.c()
	status := C.lt_multiply(l.d.gpu, l.lt, &c, (*C.lt_algorithm)(unsafe.Pointer(a)),
		C.uint64_t(y), C.uint64_t(x), C.uint64_t(w))
	if status != 0 {
		return l.error(p, status)
	}

	return nil
}

func (l *Lt) error(p LtMatmul, status C.int) error {
	if status == C.LT_ALLOC_FAILED {
		return fmt.Errorf("cublasLt %s: %w", l.version, ErrOutOfMemory)
	}
	return fmt.Errorf("cublasLt %s rejected a matmul of %d×%d and %d×%d: status %d (%s); "+
		"set DPT_LIBCUBLASLT=none to use dpt's own kernels",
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
