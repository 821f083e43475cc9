//go:build gpu && cgo

package cuda

import (
	"fmt"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

// dense returns a contiguous float32 matrix at p.
func dense(p driver.Pointer, rows, cols int) matrix {
	return matrix{p: p, rows: int32(rows), cols: int32(cols), ld: int32(cols)}
}

// Upload copies src, row-major, into all of dst.
func (e *Engine) Upload(dst engine.Tensor, src []float32) {
	m := mat(dst)
	if len(src) != int(m.rows)*int(m.cols) {
		panic(fmt.Sprintf("cuda: upload of %d elements to %d×%d", len(src), m.rows, m.cols))
	}
	e.upload(m, src)
}

// upload copies src to dst, using the staging buffer if dst is strided or bfloat16.
func (e *Engine) upload(dst matrix, src []float32) {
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

// Download waits for src and copies it row-major into dst.
func (e *Engine) Download(dst []float64, src engine.Tensor) error {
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
func (e *Engine) DownloadFloat32(dst []float32, src engine.Tensor) error {
	m := mat(src)
	if len(dst) != int(m.rows)*int(m.cols) {
		panic(fmt.Sprintf("cuda: download of %d×%d to %d elements", m.rows, m.cols, len(dst)))
	}
	if len(dst) == 0 {
		return e.dev.Synchronize()
	}
	p := m.p
	if m.bf16 == 1 || !m.dense() {
		var err error
		if p, err = e.reserve(&e.staging, 4*len(dst)); err != nil {
			return fmt.Errorf("memory to download a tensor: %w", err)
		}
		e.copyMatrix(dense(p, int(m.rows), int(m.cols)), m)
	}
	return e.dev.Download(unsafe.Pointer(&dst[0]), p, 4*len(dst))
}

type copyArgs struct{ dst, src matrix }

// copyMatrix copies src into dst, of the same size and any types.
func (e *Engine) copyMatrix(dst, src matrix) {
	chunked(e, "copy", dst.rows, dst.cols, copyArgs{dst, src})
}

type zeroArgs struct{ y matrix }

// Zero sets all of t to 0.
func (e *Engine) Zero(t engine.Tensor) {
	m := mat(t)
	if m.dense() {
		e.dev.Fill(m.p, 0, int(m.rows)*int(m.cols)*m.size())
		return
	}
	chunked(e, "zero", m.rows, m.cols, zeroArgs{m})
}

type scaleArgs struct {
	y  matrix
	by float32
}

// Scale multiplies all of t by s.
func (e *Engine) Scale(t engine.Tensor, s float64) {
	m := mat(t)
	chunked(e, "scale", m.rows, m.cols, scaleArgs{m, float32(s)})
}

type gatherArgs struct {
	dst, src, prompt matrix
	rows             driver.Pointer
}

// GatherRows implements engine.Engine.
func (e *Engine) GatherRows(dst, src engine.Tensor, rows engine.Index) {
	a, ids := gatherArgs{dst: mat(dst), src: mat(src)}, rows.(*index)
	a.dst.check("GatherRows", ids.Len(), src.Cols())
	ids.check("GatherRows", dst.Rows(), 0, src.Rows())
	a.rows = ids.p
	chunked(e, "gather", a.dst.rows, a.dst.cols, a)
}

type scatterArgs struct {
	dst, src matrix
	rows     driver.Pointer
}

// ScatterRows implements engine.Engine.
func (e *Engine) ScatterRows(dst, src engine.Tensor, rows engine.Index) {
	ids := rows.(*index)
	a := scatterArgs{mat(dst), mat(src), ids.p}
	a.src.check("ScatterRows", ids.Len(), dst.Cols())
	ids.check("ScatterRows", src.Rows(), 0, dst.Rows())
	chunked(e, "scatter", a.src.rows, a.src.cols, a)
}
