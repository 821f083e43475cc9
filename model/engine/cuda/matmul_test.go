//go:build gpu && cgo

package cuda

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/engine"
)

// integers returns values from -8 to 8, whose dot products are exact in float32.
func integers(r *rand.Rand, n int) []float32 {
	x := make([]float32, n)
	for i := range x {
		x[i] = float32(r.IntN(17) - 8)
	}
	return x
}

// operand holds a stored matmul operand and an accessor for its logical elements.
type operand struct {
	tensor     engine.Tensor
	at         func(row, depth int) float32
	transposed int32
}

func newOperand(
	e *Engine,
	ws engine.Workspace,
	p engine.Precision,
	r *rand.Rand,
	rows, depth, shift int,
	transposed bool,
) operand {
	if transposed {
		o := newOperand(e, ws, p, r, depth, rows, shift, false)
		at := o.at
		return operand{o.tensor, func(i, l int) float32 { return at(l, i) }, 1}
	}
	x := ws.View(ws.Tensor(p, rows, depth+8), 0, rows, shift, depth)
	values := integers(r, rows*depth)
	e.Upload(x, values)
	return operand{x, func(i, l int) float32 { return values[i*depth+l] }, 0}
}

// Native matmuls are exact on integers for every operand layout.
func TestMatmul(t *testing.T) {
	eachType(t, func(t *testing.T, e *Engine) {
		r := rand.New(rand.NewPCG(1, 2))
		e.info.Multiprocessors = 1 // Use large tiles wherever possible.
		for _, s := range [][3]int{{1, 1, 1}, {64, 64, 32}, {65, 70, 33}, {130, 9, 100}, {130, 200, 72}, {3, 5, 0}} {
			rows := s[0]
			cols := s[1]
			depth := s[2]
			for i := range 16 {
				aTransposed := i&1 != 0
				bTransposed := i&2 != 0
				accumulate := i&4 != 0
				shift := i & 8 / 8 * 3
				ws := e.NewWorkspace()
				p := engine.Precision(i / 4 % 2)

				a := newOperand(e, ws, engine.Narrow, r, rows, depth, shift, aTransposed)
				b := newOperand(e, ws, p, r, cols, depth, shift, bTransposed)
				c := newOperand(e, ws, engine.Wide, r, rows, cols, shift, false)
				want := make([]float32, rows*cols)
				for i := range want {
					if accumulate {
						want[i] = c.at(i/cols, i%cols)
					}
					for l := range depth {
						want[i] += a.at(i/cols, l) * b.at(i%cols, l)
					}
				}

				args := matmul{
					c:           mat(c.tensor),
					a:           mat(a.tensor),
					b:           mat(b.tensor),
					rows:        int32(rows),
					cols:        int32(cols),
					depth:       int32(depth),
					aTransposed: a.transposed,
					bTransposed: b.transposed,
				}

				if accumulate {
					args.accumulate = 1
				}
				e.multiply(args, 1)
				assert.Equalf(t, want, download(t, e, c.tensor), "%v: matmul %d is wrong", s, i)
			}
		}
	})
}
