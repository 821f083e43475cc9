package enginetest

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/dptune/dpt/model/engine"
)

// groupedAttention checks grouped-query attention against the same engine's attention with one
// head, so that it also verifies the reference engine's mapping of query heads to key heads.
func (s *suite) groupedAttention(t *testing.T) {
	e := s.engine(t, 3)
	for _, c := range []struct{ keyHeads, group, d int }{{2, 3, 16}, {3, 2, 5}, {1, 2, 64}, {2, 2, 136}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) { checkGroupedAttention(t, e, c.keyHeads, c.group, c.d) })
	}
}

func checkGroupedAttention(t *testing.T, e engine.Engine, keyHeads, group, d int) {
	const nq, nk = 31, 77
	heads := keyHeads * group
	r := rand.New(rand.NewPCG(uint64(d), 5))
	ws := e.NewWorkspace()
	dirty(e, ws)
	seg := ws.Segments(engine.SegmentSpec{
		Q:      []engine.Span{{Len: 28}, {Start: 28, Len: 3}},
		KV:     []engine.Span{{Len: 70}, {Start: 70, Len: 7}},
		Offset: []int{42, 4},
		Causal: true,
	})

	input := func(rows, cols int) engine.Tensor {
		return placement{}.upload(e, ws, engine.Narrow, random(r, rows*cols), rows, cols)
	}
	q := input(nq, heads*d)
	k := input(nk, keyHeads*d)
	v := input(nk, keyHeads*d)
	dout := input(nq, heads*d)
	e.Scale(q, 1/math.Sqrt(float64(d)))

	// run returns out, lse, dq, dk and dv.
	run := func(q, k, v, dout engine.Tensor, heads, group int) []engine.Tensor {
		out := ws.Tensor(engine.Narrow, nq, q.Cols())
		lse := ws.Tensor(engine.Wide, nq, heads)
		dq := ws.Tensor(engine.Narrow, nq, q.Cols())
		dk := ws.Tensor(engine.Narrow, group*nk, k.Cols())
		dv := ws.Tensor(engine.Narrow, group*nk, k.Cols())
		e.AttentionForward(out, lse, q, k, v, seg, nil, heads)
		e.AttentionBackward(dq, dk, dv, dout, out, lse, q, k, v, seg, nil, heads)
		return []engine.Tensor{out, lse, dq, dk, dv}
	}
	all := run(q, k, v, dout, heads, group)

	head := 0
	for keyHead := range keyHeads {
		for member := range group {
			queries := func(x engine.Tensor) engine.Tensor { return ws.View(x, 0, nq, head*d, d) }
			keys := func(x engine.Tensor, matrix int) engine.Tensor { return ws.View(x, matrix*nk, nk, keyHead*d, d) }
			want := run(queries(q), keys(k, 0), keys(v, 0), queries(dout), 1, 1)
			got := []engine.Tensor{
				queries(all[0]), ws.View(all[1], 0, nq, head, 1), queries(all[2]),
				keys(all[3], member), keys(all[4], member),
			}

			for i, name := range []string{"out", "lse", "dq", "dk", "dv"} {
				checkIdentical(t, fmt.Sprintf("%s of head %d", name, head),
					download(t, e, got[i]), download(t, e, want[i]))
			}
			head++
		}
	}
}

// headNorms checks that a norm over several heads equals one norm per head.
func (s *suite) headNorms(t *testing.T) {
	const n, heads = 37, 3
	e := s.engine(t, 3)
	for _, d := range []int{5, 128} {
		r := rand.New(rand.NewPCG(uint64(d), 6))
		ws := e.NewWorkspace()
		dirty(e, ws)
		g := must(e.NewNormWeight(random(r, d)))
		x := placement{}.upload(e, ws, engine.Wide, random(r, n*heads*d), n, heads*d)
		dy := placement{}.upload(e, ws, engine.Narrow, random(r, n*heads*d), n, heads*d)

		// run returns y, r and dx.
		run := func(x, dy engine.Tensor) []engine.Tensor {
			y := ws.Tensor(engine.Narrow, n, x.Cols())
			scales := ws.Tensor(engine.Wide, n, x.Cols()/d)
			dx := ws.Tensor(engine.Wide, n, x.Cols())
			e.Zero(dx)
			e.NormForward(y, scales, x, g, 1e-6)
			e.NormBackward(dx, dy, x, scales, g)
			return []engine.Tensor{y, scales, dx}
		}
		all := run(x, dy)

		for head := range heads {
			part := func(x engine.Tensor) engine.Tensor { return ws.View(x, 0, n, head*x.Cols()/heads, x.Cols()/heads) }
			want := run(part(x), part(dy))
			for i, name := range []string{"y", "r", "dx"} {
				checkIdentical(t, fmt.Sprintf("%s of head %d of size %d", name, head, d),
					download(t, e, part(all[i])), download(t, e, want[i]))
			}
		}
	}
}
