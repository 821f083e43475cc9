package enginetest

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/dptune/dpt/model/engine"
)

// sharedCase is an attention over ragged segments whose keys are its values.
type sharedCase struct {
	cols        int
	spec        engine.SegmentSpec
	nq, nk      int
	q, kv, dout []float32
	dkv         []float32 // initial value of the accumulated gradient
}

func randomShared(r *rand.Rand, queries, keys []int) sharedCase {
	c := sharedCase{cols: 1 + r.IntN(90)}
	for i, n := range queries {
		// Leave some rows outside any segment.
		c.nq += r.IntN(3)
		c.nk += r.IntN(3)
		c.spec.Q = append(c.spec.Q, engine.Span{Start: c.nq, Len: n})
		c.spec.KV = append(c.spec.KV, engine.Span{Start: c.nk, Len: keys[i]})
		c.nq += n
		c.nk += keys[i]
	}

	c.q = random(r, c.nq*c.cols)
	c.dout = random(r, c.nq*c.cols)
	c.kv = random(r, c.nk*c.cols)
	c.dkv = random(r, c.nk*c.cols)

	for i := range c.q { // Scale scores and their gradients to about 1.
		c.q[i] /= float32(math.Sqrt(float64(c.cols)))
		c.dout[i] /= float32(math.Sqrt(float64(c.cols)))
	}
	return c
}

// segment returns a copy of c that contains only segment i.
func (c sharedCase) segment(i int) sharedCase {
	q := c.spec.Q[i]
	kv := c.spec.KV[i]
	part := func(x []float32, s engine.Span) []float32 { return x[s.Start*c.cols : (s.Start+s.Len)*c.cols] }
	return sharedCase{
		cols: c.cols,
		nq:   q.Len,
		nk:   kv.Len,
		q:    part(c.q, q),
		kv:   part(c.kv, kv),
		dout: part(c.dout, q),
		dkv:  part(c.dkv, kv),
		spec: engine.SegmentSpec{Q: []engine.Span{{Len: q.Len}}, KV: []engine.Span{{Len: kv.Len}}},
	}
}

// run returns out, lse, dq and dkv. Rows outside segments are zero; those of dkv are unchanged.
func (c sharedCase) run(t *testing.T, e engine.Engine, at placement) [][]float64 {
	t.Helper()
	ws := e.NewWorkspace()
	dirty(e, ws)
	q := at.upload(e, ws, engine.Narrow, c.q, c.nq, c.cols)
	kv := at.upload(e, ws, engine.Narrow, c.kv, c.nk, c.cols)
	dout := at.upload(e, ws, engine.Narrow, c.dout, c.nq, c.cols)
	dkv := at.upload(e, ws, engine.Wide, c.dkv, c.nk, c.cols)

	out := ws.Tensor(engine.Narrow, c.nq, c.cols)
	lse := ws.Tensor(engine.Wide, c.nq, 1)
	dq := ws.Tensor(engine.Narrow, c.nq, c.cols)
	for _, x := range []engine.Tensor{out, lse, dq} {
		e.Zero(x)
	}

	seg := ws.Segments(c.spec)
	e.SharedAttentionForward(out, lse, q, kv, seg)
	e.SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv, seg)
	return [][]float64{download(t, e, out), download(t, e, lse), download(t, e, dq), download(t, e, dkv)}
}

func (s *suite) sharedAttention(t *testing.T) {
	eng := s.engine(t, 1)
	many := s.engine(t, 3)
	ref := reference(t)
	for seed, lengths := range [][2][]int{
		{{1}, {1}}, {{12, 1, 24}, {70, 3, 129}}, {{200, 2}, {1, 64}}, {{65, 63, 8}, {31, 65, 200}},
	} {
		t.Run(fmt.Sprint(lengths), func(t *testing.T) {
			c := randomShared(rand.New(rand.NewPCG(uint64(seed), 4)), lengths[0], lengths[1])
			got := s.checkAttention(t, c.run, ref, eng, many)
			for i := range c.spec.Q {
				checkSegment(t, c.spec, i, c.segment(i).run(t, many, placement{}), got)
			}
		})
	}
}
