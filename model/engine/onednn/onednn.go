//go:build onednn && cgo

package onednn

// #cgo CFLAGS: -O3 -Wall
// #cgo LDFLAGS: -ldnnl -lm -ldl
// #include <stdlib.h>
// #include "gemm.h"
// #include "kernels.h"
// #include "memory.h"
import "C"

import (
	"errors"
	"fmt"
	"hash"
	"hash/fnv"
	"runtime"
	"strings"
	"sync"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/pool"
)

// Options configures the engine.
type Options struct {
	Threads int  // 0 or less means one per CPU that Go may use; results do not depend on it
	BF16    bool // bfloat16 mode

	// kernels selects among the supported instruction sets, fastest first. Only tests set it.
	kernels int
	library bool // forces oneDNN matmuls, for tests
}

// Engine implements engine.Engine.
type Engine struct {
	lib          *C.dpt_dnnl
	kernels      *C.dpt_kernels
	bf16         bool
	native       bool // use the native matmul instead of oneDNN
	widened      bool // oneDNN lacks bfloat16 on this CPU, so operands are widened to float32
	pool         *pool.Pool
	scratch      []scratch // per worker
	transposeBuf scratch   // shared buffer of a panelTask
	panels       []int     // the panel cached in each worker's scratch memory

	matmuls map[matmulKey]*matmul
	probes  hash.Hash64            // fingerprint of matmul rounding; see probe
	memory  map[unsafe.Pointer]int // bytes of each block
	slab    chunk                  // unused remainder of the current slab
	packed  []*C.dpt_packed

	errMu sync.Mutex
	err   error // first unreported matmul error

	// Tasks are reused so that ops do not allocate.
	linear linearTask
	panel  panelTask
	attn   attentionTask
	rows   rowsTask
	embed  embedBackwardTask

	weight         weightGradientTask
	normWeightGrad normWeightGradientTask
	biasGrad       biasGradientTask
	stacked        []float32 // buffer for SetLinear
}

var _ engine.Engine = (*Engine)(nil)

// New opens oneDNN.
func New(opt Options) (engine.Engine, error) {
	e, err := open(opt)
	if err != nil {
		return nil, err
	}
	return e, nil
}

func open(opt Options) (*Engine, error) {
	threads := opt.Threads
	if threads <= 0 {
		threads = runtime.GOMAXPROCS(0)
	}
	var lib *C.dpt_dnnl
	if err := call(func() bool { lib = C.dpt_dnnl_open(C.int(threads)); return lib != nil }); err != nil {
		return nil, err
	}
	e := &Engine{
		lib:     lib,
		kernels: C.dpt_kernels_get(C.int(opt.kernels)),
		bf16:    opt.BF16,
		pool:    pool.New(threads),
		scratch: make([]scratch, threads),
		panels:  make([]int, threads),
		matmuls: map[matmulKey]*matmul{},
		probes:  fnv.New64a(),
		memory:  map[unsafe.Pointer]int{},
	}
	e.native = !opt.library && useNative(e.kernels, e.source())
	e.widened = e.bf16 && !e.native && !e.hasBF16()
	if e.native {
		e.probeNative()
	}
	return e, nil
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

// version is the version of the library that this process has loaded.
func version() string { return C.GoString(C.dpt_dnnl_version()) }

// Name returns a description such as "onednn 2.6.3/bf16/avx2/2 threads". With native matmuls,
// "native" replaces the version.
func (e *Engine) Name() string {
	return fmt.Sprintf("onednn %s/%s/%s/%v", e.multiplier(), e.dtype(), e.isa(), e.pool)
}

// multiplier names the matmul implementation.
func (e *Engine) multiplier() string {
	if e.native {
		return "native"
	}
	return version()
}

// Numerics returns a class such as "onednn 2.6.3/bf16/avx2/0123456789abcdef". The last part is a
// digest of probe matmuls that reveal the summation order.
func (e *Engine) Numerics() string {
	return fmt.Sprintf("onednn %s/%s/%s/%016x", e.multiplier(), e.dtype(), e.isa(), e.probes.Sum64())
}

func (e *Engine) dtype() string {
	if e.bf16 {
		return "bf16"
	}
	return "f32"
}

// kernelsName is the name of the kernels' instruction set.
func (e *Engine) kernelsName() string { return C.GoString(e.kernels.name) }

// isa is like kernelsName, but ignores bfloat16 support in float32 mode.
func (e *Engine) isa() string {
	name := e.kernelsName()
	if !e.bf16 {
		name = strings.TrimSuffix(name, "bf16")
	}
	return name
}

// Close ends the worker goroutines and frees all memory, that of tensors and weights included.
func (e *Engine) Close() error {
	e.pool.Close()
	for _, p := range e.packed {
		C.dpt_packed_free(p)
	}
	for _, p := range e.matmuls {
		for _, g := range p.gemms {
			C.dpt_gemm_free(g)
		}
	}
	for p, n := range e.memory {
		C.dpt_free(p, C.size_t(n))
	}
	for _, s := range append(e.scratch, e.transposeBuf) {
		C.dpt_free(s.p, C.size_t(s.size))
	}
	C.dpt_dnnl_close(e.lib)
	e.packed, e.matmuls, e.memory, e.scratch = nil, nil, nil, nil
	return nil
}

// scratch is memory that one worker reuses from part to part.
type scratch struct {
	p    unsafe.Pointer
	size int
}

// reserve grows every worker's scratch memory to n bytes. No task may be running.
func (e *Engine) reserve(n int) {
	if e.scratch[0].size >= n {
		return
	}
	n += n / 4
	for i := range e.scratch {
		C.dpt_free(e.scratch[i].p, C.size_t(e.scratch[i].size))
		e.scratch[i] = scratch{C.dpt_alloc(C.size_t(n)), n}
		if e.scratch[i].p == nil {
			panic(fmt.Sprintf("onednn: out of memory allocating %d bytes of scratch space", n))
		}
	}
}

// reserveTransposed grows the buffer for transposed panels to n bytes.
func (e *Engine) reserveTransposed(n int) unsafe.Pointer {
	if e.transposeBuf.size < n {
		C.dpt_free(e.transposeBuf.p, C.size_t(e.transposeBuf.size))
		e.transposeBuf = scratch{C.dpt_alloc(C.size_t(n)), n}
		if e.transposeBuf.p == nil {
			panic(fmt.Sprintf("onednn: out of memory allocating %d bytes for transposed weights", n))
		}
	}
	return e.transposeBuf.p
}

// serialWork is the FLOP count below which parallelism does not pay off.
const serialWork = 1 << 19

// run executes t on the pool, or inline if the work is too small to parallelize.
func (e *Engine) run(parts, work int, t pool.Task) {
	if work >= serialWork {
		e.pool.Run(parts, t)
		return
	}
	for i := range parts {
		t.Do(i, 0)
	}
}

// dtype is an element type.
type dtype int

const (
	f32  dtype = C.DPT_F32
	bf16 dtype = C.DPT_BF16
)

func (d dtype) size() int {
	if d == bf16 {
		return 2
	}
	return 4
}

// tensor is a matrix with element (i, j) at index i*ld + j of p. It is contiguous unless it is a
// view.
type tensor struct {
	rows, cols, ld int
	dt             dtype
	p              unsafe.Pointer
}

func (t *tensor) Rows() int { return t.rows }
func (t *tensor) Cols() int { return t.cols }

// at is the address of element (i, j).
func (t *tensor) at(i, j int) unsafe.Pointer { return unsafe.Add(t.p, (i*t.ld+j)*t.dt.size()) }

func (t *tensor) mat() C.dpt_mat { return C.dpt_mat{p: t.p, ld: C.long(t.ld), dt: C.int(t.dt)} }

func mat(t engine.Tensor) *tensor { return t.(*tensor) }

// check panics unless t is rows × cols.
func check(op, name string, t *tensor, rows, cols int) {
	if t.rows != rows || t.cols != cols {
		panic(fmt.Sprintf("onednn: %s: %s is %d×%d, want %d×%d", op, name, t.rows, t.cols, rows, cols))
	}
}

// checkWide panics unless t is a wide rows × cols tensor.
func checkWide(op, name string, t *tensor, rows, cols int) {
	check(op, name, t, rows, cols)
	if t.dt != f32 {
		panic(fmt.Sprintf("onednn: %s: %s is narrow, want a wide tensor", op, name))
	}
}

// kernelSets is the number of the kernels' instruction sets that this CPU has.
func kernelSets() int { return int(C.dpt_kernels_count()) }
