package enginetest

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/engine"
)

// attentionCase is an attention over ragged segments, with random operands.
type attentionCase struct {
	heads, d    int
	biased      bool
	lo, hi      int
	bias        []float32
	spec        engine.SegmentSpec
	nq, nk      int
	q, kv       []float32 // [nq, inner], [nk, 2·inner]
	dout        []float32
	forwardOnly bool
}

func randomAttention(r *rand.Rand, self, causal, biased bool, lengths []int) attentionCase {
	c := attentionCase{heads: 1 + r.IntN(4), d: 1 + r.IntN(20), biased: biased, lo: -1 - r.IntN(40), hi: r.IntN(40)}
	c.bias = random(r, c.heads*(c.hi-c.lo+1))
	c.spec.Causal = causal

	for _, n := range lengths {
		c.nk += r.IntN(3) // rows outside any segment
		kv := engine.Span{Start: c.nk, Len: n}
		q := kv
		offset := 0
		if !self {
			q = engine.Span{Start: c.nq + r.IntN(3), Len: 1 + r.IntN(70)}
			if causal { // Simulate decoding with a KV cache.
				q.Len = min(q.Len, n)
				offset = n - q.Len
			}
		}

		c.spec.Q = append(c.spec.Q, q)
		c.spec.KV = append(c.spec.KV, kv)
		c.spec.Offset = append(c.spec.Offset, offset)
		c.nk = kv.Start + kv.Len
		c.nq = q.Start + q.Len
	}

	inner := c.heads * c.d
	c.q = random(r, c.nq*inner)
	c.kv = random(r, c.nk*2*inner)
	c.dout = random(r, c.nq*inner)
	return c
}

// segment returns a copy of c that contains only segment i.
func (c attentionCase) segment(i int) attentionCase {
	s := c
	inner := c.heads * c.d
	q := c.spec.Q[i]
	kv := c.spec.KV[i]
	s.nq = q.Len
	s.nk = kv.Len
	s.q = c.q[q.Start*inner : (q.Start+q.Len)*inner]
	s.dout = c.dout[q.Start*inner : (q.Start+q.Len)*inner]
	s.kv = c.kv[kv.Start*2*inner : (kv.Start+kv.Len)*2*inner]

	s.spec = engine.SegmentSpec{
		Q:      []engine.Span{{Len: q.Len}},
		KV:     []engine.Span{{Len: kv.Len}},
		Offset: c.spec.Offset[i : i+1],
		Causal: c.spec.Causal,
	}

	return s
}

// run returns out, lse, dq, dkv; rows outside segments are zero.
func (c attentionCase) run(t *testing.T, e engine.Engine, at placement) [][]float64 {
	t.Helper()
	ws := e.NewWorkspace()
	dirty(e, ws)
	inner := c.heads * c.d

	var bias engine.Bias
	if c.biased {
		bias = must(e.NewBias(c.heads, c.lo, c.hi, c.bias))
	}

	q := at.upload(e, ws, engine.Narrow, c.q, c.nq, inner)
	kv := at.upload(e, ws, engine.Narrow, c.kv, c.nk, 2*inner)
	dout := at.upload(e, ws, engine.Narrow, c.dout, c.nq, inner)
	out := ws.Tensor(engine.Narrow, c.nq, inner)
	lse := ws.Tensor(engine.Wide, c.nq, c.heads)
	dq := ws.Tensor(engine.Narrow, c.nq, inner)
	dkv := ws.Tensor(engine.Narrow, c.nk, 2*inner)
	for _, x := range []engine.Tensor{out, lse, dq, dkv} {
		e.Zero(x)
	}

	k := ws.View(kv, 0, c.nk, 0, inner)
	v := ws.View(kv, 0, c.nk, inner, inner)
	dk := ws.View(dkv, 0, c.nk, 0, inner)
	dv := ws.View(dkv, 0, c.nk, inner, inner)

	seg := ws.Segments(c.spec)
	assert.Equal(t, len(c.spec.Q), seg.Len(), "Segments.Len")

	e.AttentionForward(out, lse, q, k, v, seg, bias, c.heads)
	if !c.forwardOnly {
		e.AttentionBackward(dq, dk, dv, dout, out, lse, q, k, v, seg, bias, c.heads)
	}
	return [][]float64{download(t, e, out), download(t, e, lse), download(t, e, dq), download(t, e, dkv)}
}

// pieces returns out and lse of causal segments whose queries are split into shorter segments.
func (c attentionCase) pieces(t *testing.T, e engine.Engine) [][]float64 {
	t.Helper()
	whole := c.spec
	c.spec = engine.SegmentSpec{Causal: true}
	c.forwardOnly = true

	for i, q := range whole.Q {
		at := 0
		for n := 1; at < q.Len; n *= 3 {
			piece := engine.Span{Start: q.Start + at, Len: min(n, q.Len-at)}
			kv := whole.KV[i]
			offset := whole.OffsetOf(i) + at
			kv.Len = min(kv.Len, offset+piece.Len)
			c.spec.Q = append(c.spec.Q, piece)
			c.spec.KV = append(c.spec.KV, kv)
			c.spec.Offset = append(c.spec.Offset, offset)
			at += n
		}
	}

	return c.run(t, e, placement{})[:2]
}

func (s *suite) attention(t *testing.T) {
	eng := s.engine(t, 1)
	many := s.engine(t, 3)
	ref := reference(t)

	t.Run("wide heads in pieces", func(t *testing.T) {
		r := rand.New(rand.NewPCG(1, 3))
		c := randomAttention(r, true, true, false, []int{70})
		c.heads = 1
		c.d = 136
		c.forwardOnly = true
		c.q = random(r, c.nq*c.d)
		c.kv = random(r, c.nk*2*c.d)
		c.dout = random(r, c.nq*c.d)

		whole := c.run(t, eng, placement{})
		for i, x := range c.pieces(t, eng) {
			checkIdentical(t, attentionResults[i], x, whole[i])
		}
	})

	for seed := range uint64(16) {
		self := seed&1 == 0
		causal := seed&2 == 0
		biased := seed&4 == 0
		lengths := [][]int{{1}, {1, 70, 3, 1, 129, 64}, {200, 2}, {65, 63, 1}}[seed/4]
		t.Run(fmt.Sprintf("self=%v/causal=%v/biased=%v/%v", self, causal, biased, lengths), func(t *testing.T) {
			c := randomAttention(rand.New(rand.NewPCG(seed, 3)), self, causal, biased, lengths)
			got := s.checkAttention(t, c.run, ref, eng, many)
			if causal {
				for i, x := range c.pieces(t, eng) {
					checkIdentical(t, attentionResults[i]+" in pieces", x, got[i])
				}
			}
			for i := range lengths {
				checkSegment(t, c.spec, i, c.segment(i).run(t, many, placement{}), got)
			}
		})
	}
}

// attentionResults names the results of an attention's run.
var attentionResults = []string{"out", "lse", "dq", "dkv"}

// checkAttention compares the results of one thread with those of the reference, of several threads
// and of all placements, and returns them.
func (s *suite) checkAttention(
	t *testing.T, run func(*testing.T, engine.Engine, placement) [][]float64, ref, one, many engine.Engine,
) [][]float64 {
	got := run(t, one, placement{})
	for i, want := range run(t, ref, placement{}) {
		s.compare(t, attentionResults[i], got[i], want)
	}
	for _, at := range append([]placement{{}}, placements...) {
		for i, x := range run(t, many, at) {
			checkIdentical(t, fmt.Sprintf("%s with 3 threads and operands at %+v", attentionResults[i], at), x, got[i])
		}
	}
	return got
}

// checkSegment compares the results of segment i alone with its part of the results of all.
func checkSegment(t *testing.T, spec engine.SegmentSpec, i int, alone, all [][]float64) {
	for j, name := range attentionResults {
		rows := spec.Q[i]
		if name == "dkv" {
			rows = spec.KV[i]
		}
		cols := len(alone[j]) / rows.Len
		checkIdentical(t, fmt.Sprintf("%s of segment %d alone", name, i), alone[j],
			all[j][rows.Start*cols:][:rows.Len*cols])
	}
}
