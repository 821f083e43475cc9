//go:build gpu && cgo

package cuda

import (
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// This file implements engine.Fuser. Each op is bitwise identical to its decomposition.

// NormBackwardOperand implements engine.Fuser. It saves the pass in which a matmul would round dx.
func (e *Engine) NormBackwardOperand(ws engine.Workspace, dx, dy, x, r engine.Tensor, g engine.NormWeight) (
	engine.Tensor, bool,
) {
	if !e.bf16 {
		return nil, false
	}
	operand := ws.Tensor(engine.Narrow, dx.Rows(), dx.Cols())
	e.normBackward(dx, dy, x, r, g, mat(operand))
	return operand, true
}

type spanMatmulArgs struct {
	matmul
	spans driver.Pointer
}

// LinearWeightGradients implements engine.Fuser. One launch computes all terms if each has its own sum.
func (e *Engine) LinearWeightGradients(ws engine.Workspace, dw, dy, x engine.Tensor, terms []engine.Term) bool {
	const op = "LinearWeightGradients"
	if len(terms) < 2 || len(terms) > maxGridSide {
		return false
	}

	// A segment's queries are the rows of a term, and its keys those of its sum.
	var spec engine.SegmentSpec
	for i, t := range terms {
		if i > 0 && t.Sum <= terms[i-1].Sum {
			return false
		}
		check.View(x, t.Start, t.Len, 0, x.Cols())
		check.View(dw, t.Sum*dy.Cols(), dy.Cols(), 0, x.Cols())
		spec.Q = append(spec.Q, t.Span)
		spec.KV = append(spec.KV, engine.Span{Start: t.Sum * dy.Cols(), Len: dy.Cols()})
	}
	check.Shape(op, "x", x, dy.Rows(), dw.Cols())

	args := spanMatmulArgs{weightGradient(mat(dw), mat(dy), mat(x)), ws.Segments(spec).(*segments).p}
	grid := driver.Grid{X: blocks(dy.Cols(), 64) * blocks(x.Cols(), 64), Y: len(terms)}
	launchShared(e.executor, ofType(e.executor, "matmul_f32_spans", "matmul_bf16_spans"), grid, 128,
		e.smallTileBytes(), args)
	return true
}

type meansArgs struct {
	x            matrix
	means, spans driver.Pointer
}

// DownloadMeans implements engine.Fuser. It downloads one row for each span instead of all of x.
func (e *Engine) DownloadMeans(ws engine.Workspace, dst []float64, x engine.Tensor, spans []engine.Span) (bool, error) {
	const threads = 128
	if len(spans) == 0 {
		return false, nil
	}
	for _, span := range spans {
		check.View(x, span.Start, span.Len, 0, x.Cols())
	}

	dst = dst[:len(spans)*x.Cols()]
	uploaded := ws.Segments(engine.SegmentSpec{Q: spans, KV: spans}).(*segments)
	args := meansArgs{mat(x), e.temporary(8 * len(dst)), uploaded.p}
	launch(e.executor, "means", driver.Grid{X: len(spans), Y: blocks(x.Cols(), threads)}, threads, args)
	return true, e.dev.Download(unsafe.Pointer(&dst[0]), args.means, 8*len(dst))
}
