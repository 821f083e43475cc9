//go:build cgo && unix && (amd64 || arm64)

package cpu

import (
	"math"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// rotateTask rotates rowsPerPart rows per part. The op is too cheap to need a C kernel.
type rotateTask struct {
	x, rotations tensor
	sign         float32
}

// Rotate implements engine.Engine.
func (e *rowOps) Rotate(x, rotations engine.Tensor, inverse bool) {
	t := &rotateTask{x: *mat(x), rotations: *mat(rotations), sign: 1}
	d := t.rotations.cols
	check.Shape("Rotate", "x", x, t.rotations.rows, t.x.cols/d*d)
	checkWide(rotations)
	if inverse {
		t.sign = -1
	}
	e.run((t.x.rows+rowsPerPart-1)/rowsPerPart, 3*t.x.rows*t.x.cols, t)
}

func (t *rotateTask) Do(part, _ int) {
	d := t.rotations.cols
	half := t.rotations.cols / 2
	widen := func(v uint16) float32 { return math.Float32frombits(uint32(v) << 16) }
	for i := part * rowsPerPart; i < min(t.x.rows, (part+1)*rowsPerPart); i++ {
		angles := unsafe.Slice((*float32)(t.rotations.at(i, 0)), d)
		// The explicit rounding of the products prevents fused multiply-adds.
		rotate := func(j int, a, b float32) (float32, float32) {
			cos := angles[j]
			sin := t.sign * angles[half+j]
			return float32(a*cos) - float32(b*sin), float32(b*cos) + float32(a*sin)
		}

		for col := 0; col < t.x.cols; col += d {
			if t.x.dt == f32 {
				head := unsafe.Slice((*float32)(t.x.at(i, col)), d)
				for j := range half {
					head[j], head[half+j] = rotate(j, head[j], head[half+j])
				}
				continue
			}

			head := unsafe.Slice((*uint16)(t.x.at(i, col)), d)
			for j := range half {
				a, b := rotate(j, widen(head[j]), widen(head[half+j]))
				head[j] = toBF16(a)
				head[half+j] = toBF16(b)
			}
		}
	}
}
