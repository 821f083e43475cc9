//go:build gpu && cgo

package cuda

import (
	"fmt"
	"unsafe"

	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

// executor launches kernels on a GPU and owns the device memory that all ops share.
type executor struct {
	dev  *driver.Device
	info driver.Info
	bf16 bool

	held       map[driver.Pointer]int // sizes of the weight and workspace allocations
	workspaces []*workspace
	staging    block       // device buffer for dtype conversion
	scratch    block       // temporary memory of the current op
	args       *[32]uint64 // kernel arguments; allocated separately to satisfy cgo's pointer rules
}

func newExecutor(dev *driver.Device, bf16 bool) *executor {
	return &executor{dev: dev, info: dev.Info(), bf16: bf16, held: map[driver.Pointer]int{}, args: new([32]uint64)}
}

func (e *executor) dtype() string {
	if e.bf16 {
		return "bf16"
	}
	return "f32"
}

// launch runs a kernel on a grid of blocks, each of `threads` threads. args is the kernel's one
// argument, a struct with the same fields as in CUDA C++.
func launch[A any](e *executor, kernel string, grid driver.Grid, threads int, args A) {
	launchShared(e, kernel, grid, threads, 0, args)
}

// launchShared is launch for a kernel whose blocks have `shared` bytes of dynamic shared memory.
func launchShared[A any](e *executor, kernel string, grid driver.Grid, threads, shared int, args A) {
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
func (e *executor) reserve(b *block, n int) (driver.Pointer, error) {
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
func (e *executor) temporary(n int) driver.Pointer {
	p, err := e.reserve(&e.scratch, n)
	if err != nil {
		e.dev.Fail(fmt.Errorf("scratch memory: %w", err))
	}
	return p
}

// alloc allocates n bytes until free or Close.
func (e *executor) alloc(n int) (driver.Pointer, error) {
	p, err := e.dev.Alloc(max(n, 1))
	if err != nil {
		return 0, err
	}
	e.held[p] = n
	return p, nil
}

func (e *executor) free(p driver.Pointer) {
	delete(e.held, p)
	e.dev.Release(p)
}

func (e *executor) freeAll() {
	for p := range e.held {
		e.free(p)
	}
}

// upload copies src to dst, using the staging buffer if dst is strided or bfloat16.
func (e *executor) upload(dst matrix, src []float32) {
	if len(src) == 0 {
		return
	}
	if dst.bf16 == 0 && dst.dense() {
		e.dev.Upload(dst.p, unsafe.Pointer(&src[0]), 4*len(src))
		return
	}

	p, err := e.reserve(&e.staging, 4*len(src))
	if err != nil {
		e.dev.Fail(fmt.Errorf("memory to upload a tensor: %w", err))
		return
	}

	e.dev.Upload(p, unsafe.Pointer(&src[0]), 4*len(src))
	e.copyMatrix(dst, dense(p, int(dst.rows), int(dst.cols)))
}

type copyArgs struct{ dst, src matrix }

// copyMatrix copies src into dst, of the same size and any types.
func (e *executor) copyMatrix(dst, src matrix) {
	chunked(e, "copy", dst.rows, dst.cols, copyArgs{dst, src})
}
