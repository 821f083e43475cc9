package portable

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// moveOps implements the ops that copy, fill and index tensors.
type moveOps[F Float] struct {
	*executor[F]
	embed embedBackwardTask[F]
}

// Upload implements engine.Engine.
func (e *moveOps[F]) Upload(dst engine.Tensor, src []float32) {
	check.Elements("Upload", dst, len(src))
	fill(mat[F](dst), src)
}

// Download implements engine.Engine.
func (e *moveOps[F]) Download(dst []float64, src engine.Tensor) error {
	download(mat[F](src), "Download", dst)
	return nil
}

// download copies m into a float32 or float64 slice.
func download[F Float, T float32 | float64](m *matrix[F], op string, dst []T) {
	check.Elements(op, m, len(dst))
	for i := range m.rows {
		for j, v := range m.row(i) {
			dst[i*m.cols+j] = T(v)
		}
	}
}

// Zero implements engine.Engine.
func (e *moveOps[F]) Zero(t engine.Tensor) {
	m := mat[F](t)
	e.each(m.rows, m.cols/4, rowsTask[F]{op: opZero, y: *m})
}

// Scale implements engine.Engine.
func (e *moveOps[F]) Scale(t engine.Tensor, s float64) {
	m := mat[F](t)
	e.each(m.rows, m.cols, rowsTask[F]{op: opScale, y: *m, s: F(s)})
}

// GatherRows implements engine.Engine.
func (e *moveOps[F]) GatherRows(dst, src engine.Tensor, rows engine.Index) {
	t := rowsTask[F]{op: opGather, y: *mat[F](dst), x: *mat[F](src), ids: rows.(*index).ids}
	check.Rows("GatherRows", dst, src, t.ids)
	e.each(t.y.rows, t.y.cols, t)
}

// ScatterRows implements engine.Engine.
func (e *moveOps[F]) ScatterRows(dst, src engine.Tensor, rows engine.Index) {
	t := rowsTask[F]{op: opScatter, y: *mat[F](dst), x: *mat[F](src), ids: rows.(*index).ids}
	check.Rows("ScatterRows", src, dst, t.ids)
	e.each(t.x.rows, t.x.cols, t)
}

// EmbedForward implements engine.Engine.
func (e *moveOps[F]) EmbedForward(dst engine.Tensor, tbl engine.Table, prompt engine.Tensor, ids engine.Index) {
	t := rowsTask[F]{op: opEmbed, y: *mat[F](dst), x: tbl.(*table[F]).w, ids: ids.(*index).ids}
	check.EmbedForward(dst, tbl, prompt, t.ids)
	if prompt != nil {
		t.x2 = *mat[F](prompt)
	}
	e.each(t.y.rows, t.y.cols, t)
}

func (t *rowsTask[F]) embed(i int) {
	if id := t.ids[i]; id >= 0 {
		copy(t.y.row(i), t.x.row(int(id)))
	} else {
		copy(t.y.row(i), t.x2.row(int(^id)))
	}
}

// embedBackwardTask sums rows by prompt row, for a block of columns per part: one worker sums each
// element, in order of rows.
type embedBackwardTask[F Float] struct {
	dprompt, dx matrix[F]
	ids         []int32
}

const embedCols = 64

// EmbedBackward implements engine.Engine.
func (e *moveOps[F]) EmbedBackward(dprompt, dx engine.Tensor, ids engine.Index) {
	t := embedBackwardTask[F]{dprompt: *mat[F](dprompt), dx: *mat[F](dx), ids: ids.(*index).ids}
	check.EmbedBackward(dprompt, dx, t.ids)
	e.embed = t
	e.run((t.dx.cols+embedCols-1)/embedCols, t.dx.rows*t.dx.cols, &e.embed)
	e.embed = embedBackwardTask[F]{}
}

func (t *embedBackwardTask[F]) Do(part, _ int) {
	from := part * embedCols
	to := min((part+1)*embedCols, t.dx.cols)
	for i, id := range t.ids {
		if id >= 0 {
			continue
		}
		sum := t.dprompt.row(int(^id))[from:to]
		for j, v := range t.dx.row(i)[from:to] {
			sum[j] += v
		}
	}
}

// Argmax implements engine.Engine.
func (e *moveOps[F]) Argmax(dst []int32, logits engine.Tensor) error {
	m := mat[F](logits)
	check.Argmax(dst, logits)
	for i := range dst {
		dst[i] = argmax(m.row(i))
	}
	return nil
}

func argmax[F Float](x []F) int32 {
	best := 0
	for j, v := range x {
		if v != v {
			return -1
		}
		if v > x[best] {
			best = j
		}
	}
	return int32(best)
}

// DownloadFloat32 implements engine.Engine.
func (e *moveOps[F]) DownloadFloat32(dst []float32, src engine.Tensor) error {
	download(mat[F](src), "DownloadFloat32", dst)
	return nil
}
