//go:build gpu && cgo

package cuda

import (
	"errors"
	"fmt"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/cuda/kernels"
)

var _ engine.Trainer = (*Engine)(nil)

// Options configures the engine.
type Options struct {
	GPU  int  // zero-based index among the visible GPUs, or AnyGPU
	BF16 bool // store Narrow tensors and matmul weights in bfloat16
}

// Engine implements engine.Trainer on one GPU.
type Engine struct {
	dev  *driver.Device
	info driver.Info
	bf16 bool
	lt   *driver.Lt // nil if only native matmuls are used

	plans map[shape]*matmulPlan // matmul plan for each weight shape

	held          map[driver.Pointer]int // sizes of the weight and workspace allocations
	allocFailures int                    // number of failed tensor allocations
	staging       block                  // device buffer for dtype conversion
	scratch       block                  // temporary memory of the current op
	host          []float32              // host buffer for Download
	best          []uint64               // Argmax's candidates
	args          *[32]uint64            // kernel arguments; allocated separately to satisfy cgo's pointer rules
}

// New opens a GPU.
func New(opt Options) (engine.Engine, error) {
	e, err := open(opt)
	if err != nil {
		return nil, err
	}
	return e, nil
}

func open(opt Options) (*Engine, error) {
	dev, err := openDevice(opt.GPU)
	if err != nil {
		return nil, err
	}
	e := &Engine{
		dev:   dev,
		info:  dev.Info(),
		bf16:  opt.BF16,
		plans: map[shape]*matmulPlan{},
		held:  map[driver.Pointer]int{},
		args:  new([32]uint64),
	}
	image, err := kernels.Image(e.info.Major, e.info.Minor)
	if err == nil {
		err = dev.Load(image)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("load the kernels on %s: %w", e.info.Name, err), dev.Close())
	}
	if e.lt, err = dev.Lt(); err != nil {
		return nil, errors.Join(err, dev.Close())
	}
	return e, nil
}

// Name returns a description such as "cuda/bf16/NVIDIA H100 80GB HBM3/79.1 GiB/CUDA 13.0/cublasLt
// 13.0.2". The CUDA version is the newest that the driver supports.
func (e *Engine) Name() string {
	matmuls := "native"
	if e.lt != nil {
		matmuls = "cublasLt " + e.lt.Version()
	}
	return fmt.Sprintf("cuda/%s/%s/%.1f GiB/CUDA %d.%d/%s", e.dtype(), e.info.Name, float64(e.info.Memory)/(1<<30),
		e.info.Driver/1000, e.info.Driver%1000/10, matmuls)
}

// Numerics returns a class such as "cuda/bf16/sm_90/0123456789abcdef/cublasLt
// 12.9.1/0123456789abcdef", with digests of the kernels and of the matmul plans.
func (e *Engine) Numerics() string {
	return fmt.Sprintf("cuda/%s/sm_%d%d/%s/%s", e.dtype(), e.info.Major, e.info.Minor, kernels.Digest()[:16],
		e.matmulNumerics())
}

func (e *Engine) dtype() string {
	if e.bf16 {
		return "bf16"
	}
	return "f32"
}

// Close frees all tensors and weights, and releases the GPU.
func (e *Engine) Close() error {
	if e.lt != nil {
		e.lt.Close()
	}
	for p := range e.held {
		e.dev.Release(p)
	}
	clear(e.held)
	return e.dev.Close()
}

// launch runs a kernel on a grid of blocks, each of `threads` threads. args is the kernel's one
// argument, a struct with the same fields as in CUDA C++.
func launch[A any](e *Engine, kernel string, grid driver.Grid, threads int, args A) {
	launchShared(e, kernel, grid, threads, 0, args)
}

// launchShared is launch for a kernel whose blocks have `shared` bytes of dynamic shared memory.
func launchShared[A any](e *Engine, kernel string, grid driver.Grid, threads, shared int, args A) {
	if unsafe.Sizeof(args) > unsafe.Sizeof(*e.args) {
		panic(fmt.Sprintf("cuda: kernel %s: arguments of %d bytes, want at most %d",
			kernel, unsafe.Sizeof(args), unsafe.Sizeof(*e.args)))
	}
	p := unsafe.Pointer(e.args)
	*(*A)(p) = args
	e.dev.Launch(kernel, grid, threads, shared, p, unsafe.Sizeof(args))
}

// blocks returns ceil(n/size), and at least 1.
func blocks(n, size int) int { return max((n+size-1)/size, 1) }

// block is a growable device buffer. Growing discards its contents.
type block struct {
	p    driver.Pointer
	size int
}

// reserve grows b to at least n bytes. The old memory is freed after pending ops finish.
func (e *Engine) reserve(b *block, n int) (driver.Pointer, error) {
	if n <= b.size {
		return b.p, nil
	}
	if b.size > 0 {
		e.free(b.p)
		*b = block{}
	}
	p, err := e.alloc(n)
	if err != nil {
		return 0, err
	}
	*b = block{p, n}
	return p, nil
}

// temporary returns n bytes that are valid until its next call. If allocation fails, launches
// become no-ops and the next Download returns the error.
func (e *Engine) temporary(n int) driver.Pointer {
	p, err := e.reserve(&e.scratch, n)
	if err != nil {
		e.dev.Fail(fmt.Errorf("scratch memory: %w", err))
	}
	return p
}

// alloc allocates n bytes until free or Close.
func (e *Engine) alloc(n int) (driver.Pointer, error) {
	p, err := e.dev.Alloc(max(n, 1))
	if err != nil {
		return 0, err
	}
	e.held[p] = n
	return p, nil
}

func (e *Engine) free(p driver.Pointer) {
	delete(e.held, p)
	e.dev.Release(p)
}
