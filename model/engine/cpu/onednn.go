//go:build onednn && cgo && unix && (amd64 || arm64)

package cpu

// #cgo LDFLAGS: -ldnnl -ldl
// #include "onednn.h"
import "C"

import (
	"bytes"
	"errors"
	"fmt"
	"hash"
	"hash/fnv"
	"runtime"
	"unsafe"

	syscpu "golang.org/x/sys/cpu"
)

// oneDNN is the backend that uses the oneDNN library.
type oneDNN struct {
	*executor
	lib     *C.dpt_dnnl
	operand dtype // float32 even in bfloat16 mode if oneDNN lacks bfloat16 on this CPU
	matmuls map[matmulKey]*matmul
	probes  hash.Hash64 // fingerprint of matmul rounding; see probe
	packed  []*C.dpt_packed
	panels  []int // the panel cached in each worker's scratch memory
	linear  linearTask
}

// fastestBackend selects oneDNN for bfloat16 if the CPU has AMX or the native matmul would have to
// widen its operands.
func fastestBackend(exec *executor) (backend, error) {
	if exec.bf16 && (syscpu.X86.HasAMXBF16 || exec.kernels.matmul[bf16] == nil) {
		b, err := newOneDNN(exec)
		if err != nil || b.(*oneDNN).operand == bf16 {
			return b, err
		}
		b.close()
	}
	return newNative(exec)
}

func newOneDNN(exec *executor) (backend, error) {
	workers := exec.pool.Workers()
	e := &oneDNN{executor: exec, matmuls: map[matmulKey]*matmul{}, probes: fnv.New64a(), panels: make([]int, workers)}
	if err := call(func() bool { e.lib = C.dpt_dnnl_open(C.int(workers)); return e.lib != nil }); err != nil {
		return nil, err
	}
	if e.bf16 && e.hasBF16() {
		e.operand = bf16
	}
	return e, nil
}

func (e *oneDNN) numerics() string {
	return fmt.Sprintf("/%s/onednn %s/%016x", e.kernelsName(), C.GoString(C.dpt_dnnl_version()), e.probes.Sum64())
}

func (e *oneDNN) close() {
	for _, p := range e.packed {
		C.dpt_packed_free(p)
	}
	for _, p := range e.matmuls {
		for _, g := range p.gemms {
			C.dpt_gemm_free(g)
		}
	}
	C.dpt_dnnl_close(e.lib)
}

// call runs f on a locked OS thread and returns oneDNN's error if f returns false.
func call(f func() bool) error {
	runtime.LockOSThread() // The error message is thread-local.
	defer runtime.UnlockOSThread()
	if !f() {
		return errors.New(C.GoString(C.dpt_dnnl_error()))
	}
	return nil
}

// blockRows lists the row counts of oneDNN primitives in descending order. The base size is always
// available; larger sizes reduce memory traffic.
var blockRows = [...]int{256, 64, 16, 4}

const base = 1

// matmulKey identifies a matmul x[·,k]·w[k,n].
type matmulKey struct {
	k, n     int
	src, dst dtype
}

// cGEMM is a oneDNN primitive for one row count.
type cGEMM = C.dpt_gemm

// matmul holds the primitives for one weight shape.
type matmul struct {
	key     matmulKey
	gemms   [len(blockRows)]*cGEMM // indexed like blockRows; nil if that size rounds differently
	scratch int                    // bytes
	layout  *C.dpt_layout          // packed weight layout; nil if it is opaque
	panels  []*C.dpt_packed        // per-worker panel handles; see newHandles
}

// hasBF16 reports whether oneDNN supports bfloat16 on this CPU, which requires AVX-512.
func (e *oneDNN) hasBF16() bool {
	g, err := e.newGEMM(matmulKey{64, 64, bf16, f32}, blockRows[base], nil)
	if err != nil {
		return false
	}
	C.dpt_gemm_free(g)
	return true
}

// matmul returns the cached primitives for key, creating them on first use. All output dtypes share
// the weight layout of the float32 variant.
func (e *oneDNN) matmul(key matmulKey) (*matmul, error) {
	if p := e.matmuls[key]; p != nil {
		return p, nil
	}
	var like *C.dpt_gemm
	if key.dst != f32 {
		wide := key
		wide.dst = f32
		p, err := e.matmul(wide)
		if err != nil {
			return nil, err
		}
		like = p.gemms[base]
	}
	p := &matmul{key: key}
	var err error
	if p.gemms[base], err = e.newGEMM(key, blockRows[base], like); err != nil {
		return nil, err
	}
	e.matmuls[key] = p // Close now owns the primitives.
	for i, rows := range blockRows {
		if i == base {
			continue
		}
		// Skip block sizes that oneDNN does not support for this layout.
		if p.gemms[i], err = e.newGEMM(key, rows, p.gemms[base]); err != nil {
			p.gemms[i] = nil
		}
	}
	var layout C.dpt_layout
	if C.dpt_gemm_layout(p.gemms[base], &layout) != 0 {
		p.layout = &layout
	}
	for _, g := range p.gemms {
		if g != nil {
			p.scratch = max(p.scratch, int(C.dpt_gemm_scratch(g)))
		}
	}
	if err := e.probe(p); err != nil {
		return nil, err
	}
	return p, nil
}

// size returns the packed weight size in bytes.
func (p *matmul) size() int { return int(C.dpt_gemm_packed_size(p.gemms[base])) }

func (e *oneDNN) newGEMM(key matmulKey, rows int, like *C.dpt_gemm) (*C.dpt_gemm, error) {
	var g *C.dpt_gemm
	err := call(func() bool {
		g = C.dpt_gemm_new(e.lib, C.long(rows), C.long(key.k), C.long(key.n), C.int(key.src), C.int(key.dst), like)
		return g != nil
	})
	if err != nil {
		return nil, fmt.Errorf("matmul [%d,%d]·[%d,%d]: %w", rows, key.k, key.k, key.n, err)
	}
	return g, nil
}

// probe discards block sizes that are not bitwise identical to the base size, and adds the base
// result to the Numerics digest. Its sums cancel in exact arithmetic, so the results are pure
// rounding error and reveal the summation order even in bfloat16.
func (e *oneDNN) probe(p *matmul) error {
	k, n, rows := p.key.k, p.key.n, blockRows[0]
	w, weights := e.memory.alloc(4*k*n), e.memory.alloc(p.size())
	x := e.memory.alloc(rows * k * p.key.src.size())
	y := e.memory.alloc(2 * rows * n * p.key.dst.size())
	e.reserve(p.scratch)
	for _, m := range []unsafe.Pointer{w, weights, x, y} {
		if m == nil {
			return fmt.Errorf("out of memory while probing a %d×%d matmul", k, n)
		}
		defer e.memory.free(m)
	}

	// Operands: the second half of the depth repeats the first, negated in x.
	r := noise(1)
	ws := unsafe.Slice((*float32)(w), k*n)
	half := max(k/2, 1)
	for i := range ws[:min(half*n, k*n)] {
		ws[i] = r.next()
	}
	for i := half * n; i < len(ws); i++ {
		ws[i] = ws[i-half*n]
	}
	row := make([]float32, k)
	for i := range rows {
		for j := range row {
			if j < half {
				row[j] = r.next()
			} else {
				row[j] = -row[j-half]
			}
		}
		if p.key.src == f32 {
			copy(unsafe.Slice((*float32)(x), rows*k)[i*k:], row)
			continue
		}
		for j, v := range row {
			unsafe.Slice((*uint16)(x), rows*k)[i*k+j] = uint16(*(*uint32)(unsafe.Pointer(&v)) >> 16)
		}
	}

	// Compare every block size with the base.
	var b *C.dpt_packed
	if err := call(func() bool {
		b = C.dpt_pack(p.gemms[base], 0, (*C.float)(w), C.long(n), 1, weights)
		return b != nil
	}); err != nil {
		return err
	}
	defer C.dpt_packed_free(b)
	rowBytes := n * p.key.dst.size()
	results := unsafe.Slice((*byte)(y), 2*rows*rowBytes)
	want, got := results[:rows*rowBytes], results[rows*rowBytes:]
	run := func(i int, to []byte) error {
		for at := 0; at < rows; at += blockRows[i] {
			from := unsafe.Add(x, at*k*p.key.src.size())
			if err := e.runGEMM(p.gemms[i], 0, from, b, unsafe.Pointer(&to[at*rowBytes])); err != nil {
				return err
			}
		}
		return nil
	}
	if err := run(base, want); err != nil {
		return err
	}
	for i, g := range p.gemms {
		if g == nil || i == base {
			continue
		}
		if err := run(i, got); err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			C.dpt_gemm_free(g)
			p.gemms[i] = nil
		}
	}
	e.probes.Write(want[:blockRows[base]*rowBytes])
	return nil
}

// runGEMM runs g on the calling goroutine, using the worker's scratch memory.
func (e *oneDNN) runGEMM(g *C.dpt_gemm, worker int, x unsafe.Pointer, w *C.dpt_packed, y unsafe.Pointer) error {
	if C.dpt_gemm_run(g, C.int(worker), x, w, y, e.scratch[worker].p) == 0 {
		return nil
	}
	return fmt.Errorf("oneDNN failed to run %s", C.GoString(C.dpt_gemm_info(g)))
}

// noise generates values that are exact in bfloat16. Their magnitudes vary up to 2^15, because
// float32 sums of similar magnitudes would be exact in any order.
type noise uint64

func (r *noise) next() float32 {
	*r = *r*6364136223846793005 + 1442695040888963407
	size := uint64(1) << (*r >> 40 & 15)
	return float32(int64(*r)>>57) / 64 * float32(size)
}
