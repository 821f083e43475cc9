package enginetest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine"
)

// training checks weight gradients, and that an updated weight is equivalent to a newly created
// one.
func (s *suite) training(t *testing.T) {
	ref := reference(t).(engine.Trainer)
	one := s.engine(t, 1).(engine.Trainer)
	many := s.engine(t, 3).(engine.Trainer)
	for seed := range uint64(6) {
		n := []int{1, 65, 17, 300, 600, 2}[seed]
		for _, c := range weightGradients(rand.New(rand.NewPCG(seed, 20)), n) {
			t.Run(fmt.Sprintf("%s/%d", c.name, n), func(t *testing.T) {
				want := c.run(t, ref, placement{})
				got := c.run(t, one, placement{})
				got3 := c.run(t, many, placement{})
				loose := *s
				loose.tol *= 4 // Each element sums hundreds of terms with correlated rounding errors.
				loose.compare(t, c.name, got, want)
				checkIdentical(t, c.name+" with 3 threads", got3, got)
				for _, at := range placements {
					checkIdentical(t, fmt.Sprintf("%s with operands at %+v", c.name, at), c.run(t, many, at), got)
				}
			})
		}
	}

	t.Run("set", func(t *testing.T) {
		first := newWeights(t, one, 1)
		second := newWeights(t, one, 2)
		want := newWeights(t, ref, 2)
		got := first.results(t, one)
		require.False(t, slices.Equal(got, second.results(t, one)), "different weights give equal results")

		first.set(t, one, 2)
		checkIdentical(t, "results of replaced weights", first.results(t, one), second.results(t, one))
		s.compare(t, "results of replaced weights", first.results(t, one), want.results(t, ref))
		assert.Error(t, one.SetLinear(first.linear, make([]float32, 7)), "SetLinear accepted too few values")
		require.Error(t, one.SetTable(first.table, make([]float32, 7)),
			"a table, norm weight or bias accepted too few values")
		require.Error(t, one.SetNormWeight(first.normWeight, nil),
			"a table, norm weight or bias accepted too few values")
		assert.Error(t, one.SetBias(first.bias, make([]float32, 1)),
			"a table, norm weight or bias accepted too few values")
	})
}

// weightGradient is an op that adds to the gradient of a weight; run calls it twice.
type weightGradient struct {
	name string
	run  func(t *testing.T, e engine.Trainer, at placement) []float64
}

func weightGradients(r *rand.Rand, n int) []weightGradient {
	out := 1 + r.IntN(200)
	in := 1 + r.IntN(150)
	dy := random(r, n*out)
	x := random(r, n*in)
	rs := random(r, n)
	sum := random(r, out*in)
	dyn := random(r, n*in)

	download32 := func(t *testing.T, e engine.Trainer, x engine.Tensor) []float64 {
		single := make([]float32, x.Rows()*x.Cols())
		all := download(t, e, x)
		require.NoError(t, e.DownloadFloat32(single, x))
		for i, v := range all {
			if single[i] != float32(v) {
				require.Failf(t, "DownloadFloat32 differs from Download", "element %d is %v, want %v", i, single[i], v)
			}
		}
		return all
	}

	cases := []weightGradient{
		{"LinearWeightGradient", func(t *testing.T, e engine.Trainer, at placement) []float64 {
			ws := e.NewWorkspace()
			dirty(e, ws)
			dw := at.upload(e, ws, engine.Wide, sum, out, in)
			xt := at.upload(e, ws, engine.Narrow, x, n, in)
			dyt := at.upload(e, ws, engine.Narrow, dy, n, out)
			e.LinearWeightGradient(dw, dyt, xt)
			e.LinearWeightGradient(dw, at.upload(e, ws, engine.Wide, dy, n, out), xt)
			return download32(t, e, dw)
		}},
		{"NormWeightGradient", func(t *testing.T, e engine.Trainer, at placement) []float64 {
			ws := e.NewWorkspace()
			dirty(e, ws)
			dg := at.upload(e, ws, engine.Wide, sum[:in], 1, in)
			xt := at.upload(e, ws, engine.Wide, x, n, in)
			rt := at.upload(e, ws, engine.Wide, rs, n, 1)
			dyt := at.upload(e, ws, engine.Wide, dyn, n, in)
			e.NormWeightGradient(dg, dyt, xt, rt)
			e.NormWeightGradient(dg, dyt, xt, rt)
			return download32(t, e, dg)
		}},
	}

	longest := min(n, 300)
	for _, causal := range []bool{false, true} {
		c := randomAttention(r, true, causal, true, []int{1 + longest/3, 1, 1 + longest/2})
		run := func(t *testing.T, e engine.Trainer, at placement) []float64 {
			ws := e.NewWorkspace()
			dirty(e, ws)
			inner := c.heads * c.d
			span := c.hi - c.lo + 1
			bias := must(e.NewBias(c.heads, c.lo, c.hi, c.bias))
			q := at.upload(e, ws, engine.Narrow, c.q, c.nq, inner)
			kv := at.upload(e, ws, engine.Narrow, c.kv, c.nk, 2*inner)
			dout := at.upload(e, ws, engine.Narrow, c.dout, c.nq, inner)
			out := ws.Tensor(engine.Narrow, c.nq, inner)
			lse := ws.Tensor(engine.Wide, c.nq, c.heads)
			k := ws.View(kv, 0, c.nk, 0, inner)
			v := ws.View(kv, 0, c.nk, inner, inner)
			seg := ws.Segments(c.spec)
			e.AttentionForward(out, lse, q, k, v, seg, bias, c.heads)

			dbias := at.upload(e, ws, engine.Wide, c.bias, c.heads, span)
			for range 2 {
				e.AttentionBiasGradient(dbias, dout, out, lse, q, k, v, seg, bias, c.heads)
			}
			return download32(t, e, dbias)
		}

		cases = append(cases, weightGradient{fmt.Sprintf("AttentionBiasGradient/causal=%v", causal), run})
	}

	return cases
}

// weights is one weight of each kind, with the operands of ops on them.
type weights struct {
	linear, sparse, head engine.Linear
	table                engine.Table
	normWeight           engine.NormWeight
	bias                 engine.Bias
}

const (
	weightsIn, weightsOut, weightsRows = 37, 70, 50
	weightsLo, weightsHi               = -4, 3
)

// weightValues returns the values of each weight for a seed.
func weightValues(seed uint64) (a, b, c, table, normWeight, bias []float32) {
	r := rand.New(rand.NewPCG(seed, 30))
	a = random(r, weightsIn*30)
	b = random(r, weightsIn*40)
	c = random(r, weightsIn*weightsOut)
	table = random(r, weightsRows*weightsIn)
	normWeight = random(r, weightsIn)
	bias = random(r, 2*(weightsHi-weightsLo+1))
	return a, b, c, table, normWeight, bias
}

func newWeights(t *testing.T, e engine.Trainer, seed uint64) weights {
	t.Helper()
	a, b, c, table, normWeight, bias := weightValues(seed)
	w := weights{
		linear:     must(e.NewLinear(engine.LinearSpec{In: weightsIn, Weights: [][]float32{a, b}})),
		sparse:     must(e.NewLinear(engine.LinearSpec{In: weightsIn, Weights: [][]float32{c}, SparseInput: true})),
		table:      must(e.NewTable(weightsRows, weightsIn, table)),
		normWeight: must(e.NewNormWeight(normWeight)),
		bias:       must(e.NewBias(2, weightsLo, weightsHi, bias)),
	}
	w.head = must(e.TableLinear(w.table))
	return w
}

func (w weights) set(t *testing.T, e engine.Trainer, seed uint64) {
	t.Helper()
	a, b, c, table, normWeight, bias := weightValues(seed)
	for _, err := range []error{
		e.SetLinear(w.linear, a, b),
		e.SetLinear(w.sparse, c),
		e.SetTable(w.table, table),
		e.SetLinear(w.head, table),
		e.SetNormWeight(w.normWeight, normWeight),
		e.SetBias(w.bias, bias),
	} {
		require.NoError(t, err)
	}
}

// results returns the results of ops that use every weight, forward and backward.
func (w weights) results(t *testing.T, e engine.Trainer) []float64 {
	t.Helper()
	const n = 21
	r := rand.New(rand.NewPCG(7, 31))
	ws := e.NewWorkspace()
	x := ws.Tensor(engine.Wide, n, weightsIn)
	e.EmbedForward(x, w.table, nil, ws.Index(randomIDs(r, n, weightsRows)))
	y := ws.Tensor(engine.Narrow, n, weightsIn)
	rs := ws.Tensor(engine.Wide, n, 1)
	e.NormForward(y, rs, x, w.normWeight, 1e-6)

	all := download(t, e, y)
	for _, l := range []engine.Linear{w.linear, w.sparse, w.head} {
		z := ws.Tensor(engine.Wide, n, l.Out())
		back := ws.Tensor(engine.Wide, n, weightsIn)
		e.LinearForward(z, y, l)
		e.LinearBackward(back, z, l, false)
		all = append(all, download(t, e, z)...)
		all = append(all, download(t, e, back)...)
	}

	q := upload(e, ws, engine.Narrow, random(r, n*6), n, 6)
	out := ws.Tensor(engine.Narrow, n, 6)
	lse := ws.Tensor(engine.Wide, n, 2)
	span := []engine.Span{{Len: n}}
	e.AttentionForward(out, lse, q, q, q, ws.Segments(engine.SegmentSpec{Q: span, KV: span}), w.bias, 2)

	return append(all, download(t, e, out)...)
}
