package portable

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// Rotate implements engine.Engine.
func (e *rowOps[F]) Rotate(x, rotations engine.Tensor, inverse bool) {
	t := rowsTask[F]{op: opRotate, y: *mat[F](x), x: *mat[F](rotations), s: 1}
	check.Shape("Rotate", "x", x, t.x.rows, t.y.cols/t.x.cols*t.x.cols)
	if inverse {
		t.s = -1
	}
	e.each(t.y.rows, 3*t.y.cols, t)
}

func (t *rowsTask[F]) rotate(i int) {
	half := t.x.cols / 2
	cos, sin := t.x.row(i)[:half], t.x.row(i)[half:]
	for head := t.y.row(i); len(head) > 0; head = head[2*half:] {
		for j, c := range cos {
			a := head[j]
			b := head[half+j]
			s := t.s * sin[j]
			head[j] = F(a*c) - F(b*s)
			head[half+j] = F(b*c) + F(a*s)
		}
	}
}
