//go:build gpu && cgo

package cuda

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
	"github.com/dptune/dpt/model/engine/portable"
)

// headsCase holds multi-head attention inputs with a fused QKV matrix.
type headsCase struct {
	name      string
	heads, d  int
	lo, hi    int
	spec      engine.SegmentSpec
	rows      int
	qkv, dout []float32
	bias      []float32
}

func newHeadsCase(name string, heads, d int, causal bool, lengths ...int) *headsCase {
	c := &headsCase{name: name, heads: heads, d: d, lo: -128, hi: 128}
	c.spec.Causal = causal
	for _, n := range lengths {
		c.spec.Q = append(c.spec.Q, engine.Span{Start: c.rows, Len: n})
		c.rows += n
	}

	c.spec.KV = c.spec.Q
	r := rand.New(rand.NewPCG(uint64(heads*d), uint64(c.rows)))
	c.qkv = normal(r, c.rows*3*heads*d)
	c.dout = normal(r, c.rows*heads*d)
	c.bias = normal(r, heads*(c.hi-c.lo+1))

	for i := range c.rows { // Scale the scores to unit variance, which is typical of trained models.
		for j := range heads * d {
			c.qkv[i*3*heads*d+j] /= float32(math.Sqrt(float64(d)))
		}
	}
	return c
}

// run returns out, lse, d(qkv) and the gradient of the bias.
func (c *headsCase) run(t *testing.T, e engine.Trainer) [][]float64 {
	t.Helper()
	ws := e.NewWorkspace()
	inner := c.heads * c.d
	bias, err := e.NewBias(c.heads, c.lo, c.hi, c.bias)
	require.NoError(t, err)
	qkv := ws.Tensor(engine.Narrow, c.rows, 3*inner)
	dqkv := ws.Tensor(engine.Narrow, c.rows, 3*inner)
	out := ws.Tensor(engine.Narrow, c.rows, inner)
	dout := ws.Tensor(engine.Narrow, c.rows, inner)
	lse := ws.Tensor(engine.Wide, c.rows, c.heads)
	dbias := ws.Tensor(engine.Wide, c.heads, c.hi-c.lo+1)
	e.Upload(qkv, c.qkv)
	e.Upload(dout, c.dout)
	e.Zero(dbias)
	group := func(x engine.Tensor, i int) engine.Tensor { return ws.View(x, 0, c.rows, i*inner, inner) }
	q := group(qkv, 0)
	k := group(qkv, 1)
	v := group(qkv, 2)
	seg := ws.Segments(c.spec)
	e.AttentionForward(out, lse, q, k, v, seg, bias, c.heads)
	e.AttentionBackward(group(dqkv, 0), group(dqkv, 1), group(dqkv, 2), dout, out, lse, q, k, v, seg, bias, c.heads)
	e.AttentionBiasGradient(dbias, dout, out, lse, q, k, v, seg, bias, c.heads)

	var all [][]float64
	for _, x := range []engine.Tensor{out, lse, dqkv, dbias} {
		values := make([]float64, x.Rows()*x.Cols())
		require.NoError(t, e.Download(values, x))
		all = append(all, values)
	}

	return all
}

// checkClose compares by relative RMS error.
func checkClose(t *testing.T, what string, got, want []float64, tol float64) {
	t.Helper()
	var squares, errors float64
	for i, w := range want {
		squares += w * w
		errors += (got[i] - w) * (got[i] - w)
	}
	assert.LessOrEqual(t, math.Sqrt(errors/squares), tol, what)
}

// TestAttentionWidths tests real models' shapes and every head size against float64.
func TestAttentionWidths(t *testing.T) {
	cases := []*headsCase{
		newHeadsCase("T5 encoder", 1, 64, false, 356, 100),
		newHeadsCase("T5 decoder", 2, 64, true, 1, 130, 4),
		newHeadsCase("embedded model", 4, 32, false, 140, 33),
		newHeadsCase("T5-3B", 1, 128, false, 150, 65),
		newHeadsCase("causal and wide", 2, 128, true, 150),
		newHeadsCase("wider than any fused kernel", 2, 200, true, 70, 9),
	}

	ref := portable.New[float64](2)
	defer ref.Close()

	want := map[string][][]float64{}
	for _, c := range cases {
		want[c.name] = c.run(t, ref)
	}

	eachType(t, func(t *testing.T, e *Engine) {
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) {
				for i, got := range c.run(t, e) {
					result := []string{"out", "lse", "dqkv", "dbias"}[i]
					checkClose(t, result, got, want[c.name][i], ofType(e.executor, 1e-6, 5e-3))
				}
			})
		}
	})
}

// Cached decoding must be bitwise identical to teacher forcing for every block size.
func TestAttentionDecoding(t *testing.T) {
	eachType(t, func(t *testing.T, e *Engine) {
		for _, d := range []int{7, 32, 64, 128, 144} {
			c := newHeadsCase("", 2, d, true, 150)
			all := c.run(t, e)
			inner := 2 * d
			ws := e.NewWorkspace()
			bias, err := e.NewBias(c.heads, c.lo, c.hi, c.bias)
			require.NoError(t, err)

			qkv := ws.Tensor(engine.Narrow, c.rows, 3*inner)
			e.Upload(qkv, c.qkv)
			for _, span := range []engine.Span{
				{Start: 0, Len: 1}, {Start: 70, Len: 1}, {Start: 149, Len: 1},
				{Start: 61, Len: 16}, {Start: 5, Len: 70},
			} {
				out := ws.Tensor(engine.Narrow, span.Len, inner)
				lse := ws.Tensor(engine.Wide, span.Len, c.heads)
				seg := ws.Segments(engine.SegmentSpec{
					Q:      []engine.Span{{Len: span.Len}},
					KV:     []engine.Span{{Len: span.Start + span.Len}},
					Offset: []int{span.Start},
					Causal: true,
				})

				q := ws.View(qkv, span.Start, span.Len, 0, inner)
				k := ws.View(qkv, 0, c.rows, inner, inner)
				v := ws.View(qkv, 0, c.rows, 2*inner, inner)
				e.AttentionForward(out, lse, q, k, v, seg, bias, c.heads)

				for i, x := range []engine.Tensor{out, lse} {
					got := make([]float64, x.Rows()*x.Cols())
					cols := x.Cols()
					require.NoError(t, e.Download(got, x))
					want := all[i][span.Start*cols : (span.Start+span.Len)*cols]
					assert.Equalf(t, want, got, "head size %d, queries %+v: %s differs from the full sequence's",
						d, span, []string{"out", "lse"}[i])
				}
			}
		}
	})
}

// TestAttentionNaN checks that a NaN key propagates.
func TestAttentionNaN(t *testing.T) {
	eachType(t, func(t *testing.T, e *Engine) {
		c := newHeadsCase("", 1, 32, false, 200)
		c.qkv[70*3*32+32] = float32(math.NaN())
		for i, x := range c.run(t, e)[:2] {
			firstNumber := slices.IndexFunc(x, func(v float64) bool { return !math.IsNaN(v) })
			assert.Equalf(t, -1, firstNumber, "%s: a NaN key did not propagate", []string{"out", "lse"}[i])
		}
	})
}

// Unfused attention gives the same results if its scratch memory holds only some of the heads.
func TestWideHeadsInBatches(t *testing.T) {
	c := newHeadsCase("", 3, 136, true, 20, 5)
	eachType(t, func(t *testing.T, e *Engine) {
		want := c.run(t, e)
		const twoHeads = 2 * 25 * (64*8 + 4)
		for _, bytes := range []int{twoHeads, 1} {
			e.scoreBytes = bytes
			assert.Equalf(t, want, c.run(t, e), "%d bytes", bytes)
		}
	})
}

// TestAttentionSchedules permutes the thread schedule to detect missing barriers.
func TestAttentionSchedules(t *testing.T) {
	c := newHeadsCase("", 2, 64, true, 90, 20)
	var first [2][][]float64
	for seed := range 4 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: emulated.Seed, Value: fmt.Sprint(seed)})
			for i, bf16 := range []bool{false, true} {
				e, err := open(Options{BF16: bf16})
				require.NoError(t, err)
				defer e.Close()

				got := c.run(t, e)
				if seed == 0 {
					first[i] = got
				}

				for j, x := range got {
					assert.Equalf(t, first[i][j], x, "%s: result %d depends on the thread schedule", e.dtype(), j)
				}
			}
		})
	}
}
