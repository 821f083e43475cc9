//go:build gpu && cgo

package cuda

import (
	"slices"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
)

const (
	partCols    = 4096 // PART_COLS of kernels/logits.cu
	rowThreads  = 128  // block size of kernels with one warp per row
	rowsOfBlock = rowThreads / 32
)

type sumExpArgs struct {
	logits matrix
	parts  driver.Pointer
}

type crossEntropyArgs struct {
	loss, lse, logits matrix
	parts, targets    driver.Pointer
	count             int32
}

// CrossEntropyForward implements engine.Engine.
func (e *rowOps) CrossEntropyForward(loss, lse, logits engine.Tensor, targets engine.Index) {
	x := mat(logits)
	ids := targets.(*index)
	a := crossEntropyArgs{loss: mat(loss), lse: mat(lse), logits: x, targets: ids.p}
	check.CrossEntropy("CrossEntropyForward", logits, lse, ids.ids)
	check.Same("CrossEntropyForward", lse, loss)
	if x.rows == 0 {
		return
	}

	parts := blocks(logits.Cols(), partCols)
	a.parts = e.temporary(8 * logits.Rows() * parts)
	a.count = int32(parts)
	launch(e.executor, "sum_exp_parts", driver.Grid{X: logits.Rows(), Y: parts},
		heldThreads(min(logits.Cols(), partCols)),
		sumExpArgs{x, a.parts})
	launch(e.executor, "cross_entropy", driver.Grid{X: blocks(logits.Rows(), rowsOfBlock)}, rowThreads, a)
}

type crossEntropyBackwardArgs struct {
	dlogits, logits, lse matrix
	targets              driver.Pointer
}

// CrossEntropyBackward implements engine.Engine.
func (e *rowOps) CrossEntropyBackward(dlogits, logits, lse engine.Tensor, targets engine.Index) {
	ids := targets.(*index)
	a := crossEntropyBackwardArgs{mat(dlogits), mat(logits), mat(lse), ids.p}
	check.CrossEntropy("CrossEntropyBackward", logits, lse, ids.ids)
	check.Same("CrossEntropyBackward", logits, dlogits)
	chunked(e.executor, "cross_entropy_backward", a.logits.rows, a.logits.cols, a)
}

type argmaxArgs struct {
	logits matrix
	best   driver.Pointer
}

// Argmax implements engine.Engine.
func (e *rowOps) Argmax(dst []int32, logits engine.Tensor) error {
	x := mat(logits)
	check.Argmax(dst, logits)
	if len(dst) == 0 {
		return e.dev.Synchronize()
	}

	parts := blocks(logits.Cols(), partCols)
	e.best = slices.Grow(e.best[:0], len(dst)*parts)[:len(dst)*parts]
	p := e.temporary(8 * len(e.best))
	launch(e.executor, "argmax", driver.Grid{X: len(dst), Y: parts},
		heldThreads(min(logits.Cols(), partCols)), argmaxArgs{x, p})
	if err := e.dev.Download(unsafe.Pointer(&e.best[0]), p, 8*len(e.best)); err != nil {
		return err
	}

	for i := range dst {
		var best uint64 // encoded as by rank_of in kernels/logits.cu
		for _, b := range e.best[i*parts : (i+1)*parts] {
			best = max(best, b)
		}
		dst[i] = int32(^uint32(best))
	}

	return nil
}
