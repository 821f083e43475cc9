//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
//
// static void dpt_embed_backward_run(const dpt_kernels *k, const dpt_embed_backward *a,
//		long from, long to, void *scratch) {
//	k->embed_backward(a, from, to, scratch);
// }
import "C"

import (
	"math"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// moveOps implements the ops that copy, fill and index tensors.
type moveOps struct {
	*executor
	embed embedBackwardTask
}

// Upload implements engine.Engine.
func (e *moveOps) Upload(dst engine.Tensor, src []float32) { upload(mat(dst), src) }

func upload(m *tensor, src []float32) {
	check.Elements("Upload", m, len(src))
	for i := range m.rows {
		row := src[i*m.cols : (i+1)*m.cols]
		if m.dt == f32 {
			copy(unsafe.Slice((*float32)(m.at(i, 0)), m.cols), row)
			continue
		}
		rounded := unsafe.Slice((*uint16)(m.at(i, 0)), m.cols)
		for j, v := range row {
			rounded[j] = toBF16(v)
		}
	}
}

// toBF16 rounds to nearest, ties to even, as the kernels do.
func toBF16(v float32) uint16 {
	if v != v {
		return 0x7fc0
	}
	u := math.Float32bits(v)
	return uint16((u + 0x7fff + u>>16&1) >> 16)
}

// Download implements engine.Engine.
func (e *moveOps) Download(dst []float64, src engine.Tensor) error {
	return download("Download", dst, src)
}

// download copies src into a float32 or float64 slice.
func download[F float32 | float64](op string, dst []F, src engine.Tensor) error {
	m := mat(src)
	check.Elements(op, src, len(dst))

	for i := range m.rows {
		row := dst[i*m.cols : (i+1)*m.cols]
		if same, ok := any(row).([]float32); ok && m.dt == f32 {
			copy(same, unsafe.Slice((*float32)(m.at(i, 0)), m.cols))
			continue
		}

		if m.dt == f32 {
			for j, v := range unsafe.Slice((*float32)(m.at(i, 0)), m.cols) {
				row[j] = F(v)
			}
			continue
		}

		for j, v := range unsafe.Slice((*uint16)(m.at(i, 0)), m.cols) {
			row[j] = F(math.Float32frombits(uint32(v) << 16))
		}
	}

	return nil
}

// Zero implements engine.Engine.
func (e *moveOps) Zero(t engine.Tensor) {
	m := mat(t)
	e.each(m.rows, m.cols/4, C.dpt_rows{op: C.DPT_ZERO, cols: C.long(m.cols), y: m.mat()})
}

// Scale implements engine.Engine.
func (e *moveOps) Scale(t engine.Tensor, s float64) {
	m := mat(t)
	e.each(m.rows, m.cols, C.dpt_rows{op: C.DPT_SCALE, cols: C.long(m.cols), y: m.mat(), s: C.double(s)})
}

// GatherRows implements engine.Engine.
func (e *moveOps) GatherRows(dst, src engine.Tensor, rows engine.Index) {
	ids := rows.(*index)
	check.Rows("GatherRows", dst, src, ids.ids)
	e.each(dst.Rows(), dst.Cols(),
		C.dpt_rows{op: C.DPT_GATHER, cols: C.long(dst.Cols()), y: operand(dst), x: operand(src), ids: ids.p})
}

// ScatterRows implements engine.Engine.
func (e *moveOps) ScatterRows(dst, src engine.Tensor, rows engine.Index) {
	ids := rows.(*index)
	check.Rows("ScatterRows", src, dst, ids.ids)
	e.each(src.Rows(), src.Cols(),
		C.dpt_rows{op: C.DPT_SCATTER, cols: C.long(src.Cols()), y: operand(dst), x: operand(src), ids: ids.p})
}

// EmbedForward implements engine.Engine.
func (e *moveOps) EmbedForward(dst engine.Tensor, tbl engine.Table, prompt engine.Tensor, ids engine.Index) {
	x := ids.(*index)
	check.EmbedForward(dst, tbl, prompt, x.ids)
	args := C.dpt_rows{op: C.DPT_EMBED, cols: C.long(dst.Cols()), y: operand(dst), x: tbl.(*table).w.mat(), ids: x.p}
	if prompt != nil {
		args.x2 = operand(prompt)
	}
	e.each(dst.Rows(), dst.Cols(), args)
}

// embedBackwardTask sums rows by prompt row, for a block of columns per part: one worker sums each
// element, in order of rows.
type embedBackwardTask struct {
	e    *executor
	cols int
	args C.dpt_embed_backward
}

const embedCols = 64

// EmbedBackward implements engine.Engine.
func (e *moveOps) EmbedBackward(dprompt, dx engine.Tensor, ids engine.Index) {
	x := ids.(*index)
	check.EmbedBackward(dprompt, dx, x.ids)

	if mat(dprompt).dt != f32 { // The kernel sums float32 in place.
		e.reserve(4 * embedCols * dprompt.Rows())
	}
	t := &e.embed
	t.e = e.executor
	t.cols = dprompt.Cols()

	t.args = C.dpt_embed_backward{
		dprompt:     operand(dprompt),
		dx:          operand(dx),
		prompt_rows: C.long(dprompt.Rows()),
		n:           C.long(dx.Rows()),
		ids:         x.p,
	}

	e.run((dprompt.Cols()+embedCols-1)/embedCols, dx.Rows()*dx.Cols(), t)
	t.args = C.dpt_embed_backward{}
}

func (t *embedBackwardTask) Do(part, worker int) {
	from := part * embedCols
	C.dpt_embed_backward_run(t.e.kernels, &t.args, C.long(from), C.long(min(t.cols, from+embedCols)),
		t.e.scratch[worker].p)
}

// DownloadFloat32 implements engine.Engine.
func (e *moveOps) DownloadFloat32(dst []float32, src engine.Tensor) error {
	return download("DownloadFloat32", dst, src)
}
