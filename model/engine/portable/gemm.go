package portable

import (
	"unsafe"

	"gonum.org/v1/gonum/blas"
	"gonum.org/v1/gonum/blas/gonum"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// linearOps implements the linear layers.
type linearOps[F Float] struct {
	*executor[F]
	gemm  gemmTask[F]
	heads headsTask[F]
}

// Gonum multiplies serially, without allocation and in a fixed order, if the result is at most
// 64×192. Within that limit, these block sizes were the fastest at T5-Small's shapes (about 19
// GFLOP/s per core, versus 12 unblocked).
const (
	blockRows   = 64
	dotCols     = 64  // columns of a block when B is transposed (dot products)
	axpyCols    = 192 // columns of a block when B is not (scaled row sums)
	axpyDepth   = 64  // rows of B that stay in cache during a block
	serialFlops = 1 << 18
	// Long reductions are summed hierarchically: sumDepth terms per block and sumBlocks blocks per
	// group. A naive float32 sum over 32,128 vocabulary entries has a relative error of 2e-6.
	sumDepth  = 128
	sumBlocks = 16
)

var impl gonum.Implementation

// gemmBlock adds op(A)·op(B) to C, for at most 64 rows and 192 columns of C.
func gemmBlock[F Float](ta, tb blas.Transpose, m, n, k int, a []F, lda int, b []F, ldb int, c []F, ldc int) {
	if m == 0 || n == 0 || k == 0 {
		return
	}
	if unsafe.Sizeof(F(0)) == 4 {
		impl.Sgemm(ta, tb, m, n, k, 1, as[float32](a), lda, as[float32](b), ldb, 1, as[float32](c), ldc)
		return
	}
	impl.Dgemm(ta, tb, m, n, k, 1, as[float64](a), lda, as[float64](b), ldb, 1, as[float64](c), ldc)
}

// as reinterprets x as []T. F and T must be the same type.
func as[T, F Float](x []F) []T {
	return unsafe.Slice((*T)(unsafe.Pointer(unsafe.SliceData(x))), len(x))
}

// gemm adds op(A)·op(B) to C on the calling goroutine. Each element depends only on its row of
// op(A), its column of op(B) and its previous value.
func gemm[F Float](ta, tb blas.Transpose, m, n, k int, a []F, lda int, b []F, ldb int, c []F, ldc int) {
	cols := axpyCols
	if tb == blas.Trans {
		cols = dotCols
	}

	for i := 0; i < m; i += blockRows {
		mi := min(blockRows, m-i)
		ai := i * lda
		if ta == blas.Trans {
			ai = i
		}

		for j := 0; j < n; j += cols {
			nj := min(cols, n-j)
			bj := j
			if tb == blas.Trans {
				bj = j * ldb
			}
			gemmBlock(ta, tb, mi, nj, k, a[ai:], lda, b[bj:], ldb, c[i*ldc+j:], ldc)
		}
	}
}

// gemmTask computes C = A·op(B), or C += A·op(B), for any size, in blocks that run in parallel.
type gemmTask[F Float] struct {
	e          *executor[F]
	tb         blas.Transpose
	m, n, k    int
	a, b, c    matrix[F]
	accumulate bool
	colBlocks  int
}

func (t *gemmTask[F]) cols() int {
	if t.tb == blas.Trans {
		return dotCols
	}
	return axpyCols
}

func (t *gemmTask[F]) Do(part, worker int) {
	cols := t.cols()
	i := part / t.colBlocks * blockRows
	j := part % t.colBlocks * cols

	m := min(blockRows, t.m-i)
	n := min(cols, t.n-j)
	c := t.c.data[i*t.c.ld+j:]
	if !t.accumulate {
		for r := range m {
			clear(c[r*t.c.ld : r*t.c.ld+n])
		}
	}

	a := t.a.data[i*t.a.ld:]
	if t.tb == blas.Trans {
		gemmBlock(blas.NoTrans, blas.Trans, m, n, t.k, a, t.a.ld, t.b.data[j*t.b.ld:], t.b.ld, c, t.c.ld)
		return
	}

	b := t.b.data[j:]
	if t.k <= sumDepth {
		t.addRows(m, n, t.k, a, b, c, t.c.ld)
		return
	}

	// Sum within blocks, then within groups of sumBlocks blocks.
	scratch := t.e.scratchFor(worker, 2*m*n)
	block, sum := scratch[:m*n], scratch[m*n:]
	for l, blocks := 0, 0; l < t.k; l += sumDepth {
		if blocks == 0 {
			clear(sum)
		}

		clear(block)
		depth := min(sumDepth, t.k-l)
		t.addRows(m, n, depth, a[l:], b[l*t.b.ld:], block, n)
		addTo(sum, block)
		blocks++

		if blocks == sumBlocks || l+depth == t.k {
			for r := range m {
				addTo(c[r*t.c.ld:][:n], sum[r*n:][:n])
			}
			blocks = 0
		}
	}
}

// addRows adds k scaled rows of b to each of c's m rows.
func (t *gemmTask[F]) addRows(m, n, k int, a, b, c []F, ldc int) {
	for l := 0; l < k; l += axpyDepth {
		gemmBlock(blas.NoTrans, blas.NoTrans, m, n, min(axpyDepth, k-l), a[l:], t.a.ld, b[l*t.b.ld:], t.b.ld, c, ldc)
	}
}

// addTo adds x to y elementwise.
func addTo[F Float](y, x []F) {
	if unsafe.Sizeof(F(0)) == 4 {
		impl.Saxpy(len(x), 1, as[float32](x), 1, as[float32](y), 1)
		return
	}
	impl.Daxpy(len(x), 1, as[float64](x), 1, as[float64](y), 1)
}

// multiply runs t on the engine's workers, or on the calling goroutine if it is too small to be
// worth waking them.
func (e *linearOps[F]) multiply(t gemmTask[F]) {
	if t.m == 0 || t.n == 0 {
		return
	}
	e.gemm = t
	e.gemm.e = e.executor
	cols := t.cols()
	e.gemm.colBlocks = (t.n + cols - 1) / cols
	parts := (t.m + blockRows - 1) / blockRows * e.gemm.colBlocks
	e.run(parts, 2*t.m*t.n*t.k, &e.gemm)
	e.gemm = gemmTask[F]{}
}

// LinearForward implements engine.Engine.
func (e *linearOps[F]) LinearForward(y, x engine.Tensor, w engine.Linear) {
	l := w.(*linear[F])
	ym := mat[F](y)
	xm := mat[F](x)
	check.Linear("LinearForward", x, y, w)
	tb := blas.Trans
	if l.transposed {
		tb = blas.NoTrans
	}
	e.multiply(gemmTask[F]{tb: tb, m: xm.rows, n: l.out, k: l.in, a: *xm, b: l.w, c: *ym})
}

// LinearBackward implements engine.Engine.
func (e *linearOps[F]) LinearBackward(dx, dy engine.Tensor, w engine.Linear, accumulate bool) {
	l := w.(*linear[F])
	dxm := mat[F](dx)
	dym := mat[F](dy)
	check.Linear("LinearBackward", dx, dy, w)
	tb := blas.NoTrans
	if l.transposed {
		tb = blas.Trans
	}
	e.multiply(gemmTask[F]{tb: tb, m: dym.rows, n: l.in, k: l.out, a: *dym, b: l.w, c: *dxm, accumulate: accumulate})
}
