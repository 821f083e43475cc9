//go:build gpu && cgo

package cuda

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine"
)

// matmuls runs a weight [out,in] forward and backward in both precisions. The wide backward
// accumulates.
type matmuls struct {
	out, in int
	w       engine.Linear
	x, dy   []float32
	dx      []float32 // initial value of the gradient
}

func newMatmuls(
	t *testing.T,
	e *Engine,
	r *rand.Rand,
	rows, out, in int,
	values func(*rand.Rand, int) []float32,
) matmuls {
	t.Helper()
	w, err := e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{values(r, in), values(r, (out-1)*in)}})
	require.NoError(t, err)
	return matmuls{out, in, w, values(r, rows*in), values(r, rows*out), values(r, rows*in)}
}

// run computes a range of rows with operands at a column offset.
func (p *matmuls) run(t *testing.T, e *Engine, first, n, shift int) [][]float32 {
	t.Helper()
	ws := e.NewWorkspace()
	tensor := func(precision engine.Precision, cols int, values []float32) engine.Tensor {
		x := ws.View(ws.Tensor(precision, n, cols+8), 0, n, shift, cols)
		if values != nil {
			e.Upload(x, values[first*cols:(first+n)*cols])
		}
		return x
	}

	x := tensor(engine.Narrow, p.in, p.x)
	dy := tensor(engine.Narrow, p.out, p.dy)
	wide := tensor(engine.Wide, p.out, nil)
	narrow := tensor(engine.Narrow, p.out, nil)
	dwide := tensor(engine.Wide, p.in, p.dx)
	dnarrow := tensor(engine.Narrow, p.in, nil)
	e.LinearForward(wide, x, p.w)
	e.LinearForward(narrow, x, p.w)
	e.LinearBackward(dwide, dy, p.w, true)
	e.LinearBackward(dnarrow, tensor(engine.Wide, p.out, p.dy), p.w, false)

	return [][]float32{download(t, e, wide), download(t, e, narrow), download(t, e, dwide), download(t, e, dnarrow)}
}

// checkRows checks batch invariance.
func (p *matmuls) checkRows(t *testing.T, e *Engine, rows int) {
	t.Helper()
	cols := []int{p.out, p.out, p.in, p.in}
	ops := []string{"wide LinearForward", "narrow LinearForward", "wide LinearBackward", "narrow LinearBackward"}
	all := p.run(t, e, 0, rows, 0)
	for _, c := range [][3]int{{0, rows, 3}, {0, 1, 0}, {rows - 1, 1, 0}, {7, 150, 0}, {100, 99, 8}, {1, rows - 1, 0}} {
		for i, got := range p.run(t, e, c[0], c[1], c[2]) {
			want := all[i][c[0]*cols[i] : (c[0]+c[1])*cols[i]]
			// A diff of millions of elements would take longer than any timeout.
			assert.Truef(t, slices.Equal(want, got),
				"%d×%d: %s is not batch invariant for %d rows from row %d at column offset %d",
				p.out, p.in, ops[i], c[1], c[0], c[2])
		}
	}
}

// TestLinear checks exactness on small integers, and batch invariance.
func TestLinear(t *testing.T) {
	eachType(t, func(t *testing.T, e *Engine) {
		for _, s := range [][2]int{{192, 64}, {64, 264}, {33, 70}} {
			const rows = 300
			r := rand.New(rand.NewPCG(1, 2))
			p := newMatmuls(t, e, r, rows, s[0], s[1], normal)
			p.checkRows(t, e, rows)

			weights := integers(r, s[0]*s[1])
			require.NoError(t, e.SetLinear(p.w, weights[:3*s[1]], weights[3*s[1]:]))
			p.x = integers(r, rows*s[1])
			p.dy = integers(r, rows*s[0])
			p.dx = integers(r, rows*s[1])

			y := make([]float32, rows*s[0])
			dx := make([]float32, rows*s[1])
			for i := range rows {
				for o := range s[0] {
					for j := range s[1] {
						y[i*s[0]+o] += p.x[i*s[1]+j] * weights[o*s[1]+j]
						dx[i*s[1]+j] += p.dy[i*s[0]+o] * weights[o*s[1]+j]
					}
				}
			}

			want := [][]float32{y, slices.Clone(y), slices.Clone(dx), dx}
			for i := range want[2] {
				want[2][i] += p.dx[i]
			}

			if e.bf16 {
				for _, narrow := range [][]float32{want[1], want[3]} {
					for i := range narrow {
						narrow[i] = roundBF16(narrow[i])
					}
				}
			}

			for i, got := range p.run(t, e, 0, rows, 0) {
				assert.Equalf(t, want[i], got, "%v: result %d is wrong", s, i)
			}
		}
	})
}

// TestT5BatchInvariance uses T5-Large's shapes, or smaller ones on the emulator.
func TestT5BatchInvariance(t *testing.T) {
	shapes := [][2]int{{96, 32}}
	rows := 700
	if usesFullSizes() {
		shapes = [][2]int{{3072, 1024}, {1024, 1024}, {5632, 1024}, {1024, 2816}}
		rows = 3000
	}

	eachType(t, func(t *testing.T, e *Engine) {
		for _, s := range shapes {
			p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), rows, s[0], s[1], normal)
			p.checkRows(t, e, rows)
		}
	})
}

// Repeated matmuls must not allocate host or device memory, even if operands are copied.
func TestMatmulDoesNotAllocate(t *testing.T) {
	eachType(t, func(t *testing.T, e *Engine) {
		const rows, out, in = 50, 64, 72
		r := rand.New(rand.NewPCG(1, 2))
		ws := e.NewWorkspace()
		p := newMatmuls(t, e, r, rows, out, in, normal)
		heads, err := e.NewHeads(4, in, normal(r, out*in))
		require.NoError(t, err)

		x := ws.Tensor(engine.Wide, rows, in)
		dx := ws.Tensor(engine.Narrow, rows, in)
		y := ws.View(ws.Tensor(engine.Narrow, rows, out+1), 0, rows, 1, out)
		dw := ws.Tensor(engine.Wide, out, in)
		expanded := ws.Tensor(engine.Narrow, 4*rows, in)

		step := func() {
			e.LinearForward(y, x, p.w)
			e.LinearBackward(dx, y, p.w, true)
			e.ExpandHeads(expanded, y, heads)
			e.ContractHeads(y, expanded, heads)
			e.LinearWeightGradient(dw, y, x)
		}

		step()
		held := len(e.held)
		n := testutil.Allocations(step)
		assert.Zerof(t, n, "matmuls allocate %v times", n)
		assert.Lenf(t, e.held, held, "matmuls made %d device allocations", len(e.held)-held)
		assert.NoError(t, e.dev.Synchronize())
	})
}
