//go:build gpu && cgo

package cuda

import (
	"fmt"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// moveOps transfers, gathers and scatters rows.
type moveOps struct {
	*executor
	host []float32 // buffer for Download
}

// dense returns a contiguous float32 matrix at p.
func dense(p driver.Pointer, rows, cols int) matrix {
	return matrix{p: p, rows: int32(rows), cols: int32(cols), ld: int32(cols)}
}

// Upload copies src, row-major, into all of dst.
func (e *moveOps) Upload(dst engine.Tensor, src []float32) {
	check.Elements("Upload", dst, len(src))
	e.upload(mat(dst), src)
}

// Download waits for src and copies it row-major into dst.
func (e *moveOps) Download(dst []float64, src engine.Tensor) error {
	if cap(e.host) < len(dst) {
		e.host = make([]float32, len(dst))
	}
	host := e.host[:len(dst)]
	if err := e.DownloadFloat32(host, src); err != nil {
		return err
	}
	for i, v := range host {
		dst[i] = float64(v)
	}
	return nil
}

// DownloadFloat32 is Download to float32.
func (e *moveOps) DownloadFloat32(dst []float32, src engine.Tensor) error {
	m := mat(src)
	check.Elements("Download", src, len(dst))
	if len(dst) == 0 {
		return e.dev.Synchronize()
	}

	p := m.p
	if m.bf16 == 1 || !m.dense() {
		var err error
		p, err = e.reserve(&e.staging, 4*len(dst))
		if err != nil {
			return fmt.Errorf("memory to download a tensor: %w", err)
		}
		e.copyMatrix(dense(p, int(m.rows), int(m.cols)), m)
	}

	return e.dev.Download(unsafe.Pointer(&dst[0]), p, 4*len(dst))
}

type zeroArgs struct{ y matrix }

// Zero sets all of t to 0.
func (e *moveOps) Zero(t engine.Tensor) {
	m := mat(t)
	if m.dense() {
		e.dev.Fill(m.p, 0, int(m.rows)*int(m.cols)*m.size())
		return
	}
	chunked(e.executor, "zero", m.rows, m.cols, zeroArgs{m})
}

type scaleArgs struct {
	y  matrix
	by float32
}

// Scale multiplies all of t by s.
func (e *moveOps) Scale(t engine.Tensor, s float64) {
	m := mat(t)
	chunked(e.executor, "scale", m.rows, m.cols, scaleArgs{m, float32(s)})
}

type gatherArgs struct {
	dst, src, prompt matrix
	rows             driver.Pointer
}

// GatherRows implements engine.Engine.
func (e *moveOps) GatherRows(dst, src engine.Tensor, rows engine.Index) {
	a := gatherArgs{dst: mat(dst), src: mat(src)}
	ids := rows.(*index)
	check.Rows("GatherRows", dst, src, ids.ids)
	a.rows = ids.p
	chunked(e.executor, "gather", a.dst.rows, a.dst.cols, a)
}

type scatterArgs struct {
	dst, src matrix
	rows     driver.Pointer
}

// ScatterRows implements engine.Engine.
func (e *moveOps) ScatterRows(dst, src engine.Tensor, rows engine.Index) {
	ids := rows.(*index)
	a := scatterArgs{mat(dst), mat(src), ids.p}
	check.Rows("ScatterRows", src, dst, ids.ids)
	chunked(e.executor, "scatter", a.src.rows, a.src.cols, a)
}
