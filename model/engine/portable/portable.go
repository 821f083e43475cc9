// Package portable is the reference engine, written in pure Go with gonum's matmul. Other engines
// are tested against it. Models use float32; tests use float64 for finite-difference checks.
package portable

import (
	"fmt"
	"runtime"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/pool"
)

// Float is an engine's element type.
type Float interface{ float32 | float64 }

// Engine implements engine.Trainer by composing one component for each group of ops. It stores both
// Narrow and Wide tensors as F.
type Engine[F Float] struct {
	*executor[F]
	weightStore[F]
	linearOps[F]
	attentionOps[F]
	rowOps[F]
	moveOps[F]
	gradientOps[F]
}

var _ engine.Trainer = (*Engine[float32])(nil)

// executor runs tasks on a pool of workers. Components reuse their tasks, so ops do not allocate.
type executor[F Float] struct {
	pool    *pool.Pool
	scratch [][]F // per worker, grown on demand
	rows    rowsTask[F]
}

// New returns an engine with the given number of threads; 0 or less means one per CPU that Go may
// use.
func New[F Float](threads int) *Engine[F] {
	if threads <= 0 {
		threads = runtime.GOMAXPROCS(0)
	}
	exec := &executor[F]{pool: pool.New(threads), scratch: make([][]F, threads)}
	return &Engine[F]{
		executor:     exec,
		linearOps:    linearOps[F]{executor: exec},
		attentionOps: attentionOps[F]{executor: exec},
		rowOps:       rowOps[F]{executor: exec},
		moveOps:      moveOps[F]{executor: exec},
		gradientOps:  gradientOps[F]{executor: exec},
	}
}

// Name returns a description such as "portable/float32/2 threads".
func (e *Engine[F]) Name() string {
	return fmt.Sprintf("portable/float%d/%v", 8*unsafe.Sizeof(F(0)), e.pool)
}

// Numerics returns a class such as "portable/f32/amd64". The architecture matters because it
// determines whether the compiler fuses multiply-adds.
func (e *Engine[F]) Numerics() string {
	return fmt.Sprintf("portable/f%d/%s", 8*unsafe.Sizeof(F(0)), runtime.GOARCH)
}

// Close ends the worker goroutines.
func (e *Engine[F]) Close() error {
	e.pool.Close()
	return nil
}

// run executes t on the pool, or inline if the work is too small to parallelize.
func (e *executor[F]) run(parts, flops int, t pool.Task) {
	if flops >= serialFlops {
		e.pool.Run(parts, t)
		return
	}
	for i := range parts {
		t.Do(i, 0)
	}
}

// scratchFor returns n elements, contents undefined, that belong to worker until its next call.
func (e *executor[F]) scratchFor(worker, n int) []F {
	if cap(e.scratch[worker]) < n {
		e.scratch[worker] = aligned[F](n + n/2)
	}
	return e.scratch[worker][:n]
}

// alignment is the byte alignment of tensors and weights. The rounding of gonum's dot product
// depends on the 16-byte alignment of its right operand, so that operand is always an aligned
// weight or an aligned copy.
const alignment = 64

// isAligned reports whether x starts at a 16-byte boundary.
func isAligned[F Float](x []F) bool { return uintptr(unsafe.Pointer(unsafe.SliceData(x)))%16 == 0 }

// aligned allocates n zeros at an aligned address.
func aligned[F Float](n int) []F {
	size := int(unsafe.Sizeof(F(0)))
	s := make([]F, n+alignment/size)
	off := int(uintptr(unsafe.Pointer(unsafe.SliceData(s))) % alignment)
	skip := 0
	if off != 0 {
		skip = (alignment - off) / size
	}
	return s[skip : skip+n : skip+n]
}

// padded is a row length rounded up so that all rows are equally aligned.
func padded(cols int) int { return (cols + 3) &^ 3 }

// matrix is the tensor of this package: element (i, j) is data[i*ld+j].
type matrix[F Float] struct {
	rows, cols, ld int
	data           []F
}

func (m *matrix[F]) Rows() int { return m.rows }
func (m *matrix[F]) Cols() int { return m.cols }

func (m *matrix[F]) row(i int) []F { return m.data[i*m.ld : i*m.ld+m.cols] }

func mat[F Float](t engine.Tensor) *matrix[F] { return t.(*matrix[F]) }
