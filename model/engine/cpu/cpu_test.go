//go:build cgo && unix && (amd64 || arm64)

package cpu

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/kernels"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/internal/enginetest"
)

// With bfloat16's unit roundoff u = 2⁻⁹, an attention score in the suite (d ≤ 20 terms) has a mean
// error of sqrt(2d/3)·u = 7e-3, which carries over to the probabilities and outputs. The worst of a
// few thousand elements is 4 to 5 times that, and the suite divides by the largest result, which is
// at least twice the mean. That gives 2e-2. Other ops have smaller errors.
const (
	tolF32  enginetest.Tolerance = 1e-5
	tolBF16 enginetest.Tolerance = 2e-2
)

// eachMode runs f for every supported instruction set and dtype.
func eachMode(t *testing.T, f func(t *testing.T, opt Options)) {
	for _, b := range []bool{false, true} {
		for _, table := range (Options{BF16: b}).tables() {
			opt := Options{BF16: b, kernels: table}
			e := open(opt)
			name := e.kernelsName() + "/" + e.dtype()
			e.Close()
			t.Run(name, func(t *testing.T) { f(t, opt) })
		}
	}
}

func isFastest(opt Options) bool { return opt.kernels == opt.tables()[0] }

// extendedUnlessFastest leaves all but the fastest instruction set to the extended tests.
func extendedUnlessFastest(t *testing.T, opt Options) {
	if !isFastest(opt) {
		testutil.Extended(t)
	}
}

func TestConformance(t *testing.T) {
	eachMode(t, func(t *testing.T, opt Options) {
		extendedUnlessFastest(t, opt)
		tol := tolF32
		if opt.BF16 {
			tol = tolBF16
		}
		enginetest.Run(t, func(threads int) engine.Engine {
			opt.Threads = threads
			return open(opt)
		}, tol)
	})
}

// TestLongAttention: segments up to 2048 rows, at T5's head size.
func TestLongAttention(t *testing.T) {
	lengths := []int{1, 700, 2048, 97}
	const d, rows = 64, 1 + 700 + 2048 + 97
	r := rand.New(rand.NewPCG(1, 2))
	var data [4][]float32
	for i := range data {
		data[i] = normal(r, rows*d)
	}

	for i := range data[0] {
		data[0][i] /= 8 // scores of size 1, as in a trained T5
	}

	bias := normal(r, 257)
	run := func(e engine.Engine) (out [5][]float64) {
		ws := e.NewWorkspace()
		var in, res [4]engine.Tensor
		for i := range in {
			in[i] = ws.Tensor(engine.Narrow, rows, d)
			res[i] = ws.Tensor(engine.Narrow, rows, d)
			e.Upload(in[i], data[i])
		}

		lse := ws.Tensor(engine.Wide, rows, 1)
		var spec engine.SegmentSpec
		for at, i := 0, 0; i < len(lengths); i++ {
			spec.Q = append(spec.Q, engine.Span{Start: at, Len: lengths[i]})
			at += lengths[i]
		}

		spec.KV = spec.Q
		seg := ws.Segments(spec)
		b := must(e.NewBias(1, -128, 128, bias))
		e.AttentionForward(res[3], lse, in[0], in[1], in[2], seg, b, 1)
		e.AttentionBackward(res[0], res[1], res[2], in[3], res[3], lse, in[0], in[1], in[2], seg, b, 1)

		for i, x := range []engine.Tensor{res[0], res[1], res[2], res[3], lse} {
			out[i] = make([]float64, x.Rows()*x.Cols())
			require.NoError(t, e.Download(out[i], x))
		}
		return out
	}

	ref := portable.New[float64](2)
	defer ref.Close()

	want := run(ref)
	for _, b := range []bool{false, true} {
		e := open(Options{BF16: b})
		tol := float64(tolF32)
		if b {
			tol = float64(tolBF16)
		}

		for i, got := range run(e) {
			scale := 1.0
			for _, w := range want[i] {
				scale = max(scale, math.Abs(w))
			}
			for j, w := range want[i] {
				if !(math.Abs(got[j]-w) <= tol*scale) {
					assert.Fail(t, fmt.Sprintf("%s: result %d: element %d is %g, want %g within %g",
						e.dtype(), i, j, got[j], w, tol*scale))
					break
				}
			}
		}

		e.Close()
	}
}

// TestFunctions: exp, log and sigmoid against float64's.
func TestFunctions(t *testing.T) {
	var x []float32
	for v := -87.0; v < 88; v += 0.0137 {
		x = append(x, float32(v))
	}

	for v := 1e-30; v < 1; v *= 1.01 {
		x = append(x, float32(v), float32(-v))
	}

	sigmoid := func(x float64) float64 {
		if x < -46 {
			return 0 // The kernels flush negligible results.
		}
		return 1 / (1 + math.Exp(-x))
	}

	y := make([]float32, len(x))
	for _, table := range kernels.Tables() {
		e := open(Options{Threads: 1, kernels: table})
		worst := func(f func(float64) float64) (worst float64) {
			for i, v := range x {
				want := f(float64(v))
				worst = max(worst, math.Abs(float64(y[i])-want)/max(want, 1e-300))
			}
			return worst
		}

		e.exp(y, x)
		w := worst(math.Exp)
		assert.LessOrEqualf(t, w, 1.5e-7, "%s: exp is off by %.2g, want 1.5e-7 at most", e.kernelsName(), w)

		e.sigmoid(y, x)
		w = worst(sigmoid)
		assert.LessOrEqualf(t, w, 4e-7, "%s: sigmoid is off by %.2g, want 4e-7 at most", e.kernelsName(), w)

		var positive []float32
		for v := 1e-37; v < 1e38; v *= 1.0137 {
			positive = append(positive, float32(v))
		}

		for v := -0.3; v < 0.3; v += 0.00137 {
			positive = append(positive, float32(1+v))
		}

		logs := make([]float32, len(positive))
		e.log(logs, positive)
		for i, v := range positive {
			want := math.Log(float64(v))
			assert.InDeltaf(t, want, float64(logs[i]), 2e-7*max(1, math.Abs(want)),
				"%s: log of %v is %v, want %v", e.kernelsName(), v, logs[i], want)
		}

		nan := float32(math.NaN())
		inf := float32(math.Inf(1))
		odd := []float32{nan, -inf, -1000, 0}
		res := make([]float32, 4)
		e.exp(res, odd)
		assert.Truef(t, math.IsNaN(float64(res[0])), "exp of NaN is %v", res[0])
		assert.LessOrEqualf(t, res[1], float32(2e-38), "exp of %v", odd)
		assert.LessOrEqualf(t, res[2], float32(2e-38), "exp of %v", odd)
		assert.Equalf(t, float32(1), res[3], "exp of %v", odd)

		e.log(res[:3], []float32{nan, inf, 1})
		assert.Truef(t, math.IsNaN(float64(res[0])), "log of NaN is %v", res[0])
		assert.Equal(t, inf, res[1], "log of NaN, Inf")
		assert.Zero(t, res[2], "log of NaN, Inf")

		e.sigmoid(res, []float32{nan, -inf, inf, 0})
		assert.Truef(t, math.IsNaN(float64(res[0])), "sigmoid of NaN is %v", res[0])
		assert.Zero(t, res[1], "sigmoid of NaN, -Inf, Inf")
		assert.Equal(t, float32(1), res[2], "sigmoid of NaN, -Inf, Inf")
		assert.Equal(t, float32(0.5), res[3], "sigmoid of NaN, -Inf, Inf")

		e.Close()
	}
}

// setC sets a field of a C struct, whose type a test cannot name.
func setC[T ~int32 | ~int64](field *T, value int) { *field = T(value) }

// TestAttentionScratch checks that the scratch size also covers shorter segments.
func TestAttentionScratch(t *testing.T) {
	for _, table := range kernels.Tables() {
		e := open(Options{Threads: 1, kernels: table})
		defer e.Close()

		for _, d := range []int{4, 16, 24, 64, 256} {
			for backward := range 2 {
				task := attentionTask{e: &attentionOps{executor: e.executor}}
				setC(&task.args.d, d)
				setC(&task.args.backward, backward)
				for _, peak := range []struct{ queries, keys int }{{100, 3}, {100, 16}, {100, 40}, {1000, 500}} {
					want := task.scratchBytes(peak.queries, peak.keys)
					for queries := 1; queries <= peak.queries; queries++ {
						got := task.scratchBytes(queries, peak.keys)
						require.LessOrEqualf(t, got, want,
							"%s: %d keys of %d columns, backward %v: %d queries take %d bytes, %d queries %d",
							e.kernelsName(), peak.keys, d, backward, queries, got, peak.queries, want)
					}
				}
			}
		}
	}
}

// A weight too large to transpose at once must give the reference's results.
func TestLargeWeight(t *testing.T) {
	testutil.Extended(t)
	opt := Options{Threads: 2}
	e := open(opt)
	ref := portable.New[float64](2)
	defer e.Close()
	defer ref.Close()

	const rows, in, out = 19, 96, (1<<23)/96 + 300
	r := rand.New(rand.NewPCG(1, 2))
	weight := normal(r, in*out)
	data := normal(r, rows*in)
	grad := normal(r, rows*out)

	run := func(e engine.Engine) (y, dx []float64) {
		w := must(e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{weight}}))
		ws := e.NewWorkspace()
		x := ws.Tensor(engine.Narrow, rows, in)
		dyt := ws.Tensor(engine.Narrow, rows, out)
		yt := ws.Tensor(engine.Wide, rows, out)
		dxt := ws.Tensor(engine.Wide, rows, in)
		e.Upload(x, data)
		e.Upload(dyt, grad)
		e.LinearForward(yt, x, w)
		e.LinearBackward(dxt, dyt, w, false)
		y = make([]float64, rows*out)
		dx = make([]float64, rows*in)
		require.NoError(t, e.Download(y, yt))
		require.NoError(t, e.Download(dx, dxt))
		return y, dx
	}

	y, dx := run(e)
	wantY, wantDX := run(ref)
	requireNear(t, "forward", wantY, y, 1e-5*50)
	requireNear(t, "backward", wantDX, dx, 1e-5*1500)
}

// requireNear is require.InDeltaSlice for tensors with millions of elements. A NaN fails it.
func requireNear(t *testing.T, what string, want, got []float64, delta float64) {
	t.Helper()
	for i := range want {
		if !(math.Abs(got[i]-want[i]) <= delta) {
			require.Failf(t, what, "element %d is %g, want %g within %g", i, got[i], want[i], delta)
		}
	}
}

// TestSteadyState checks that a repeated op does not allocate.
func TestSteadyState(t *testing.T) {
	e := open(Options{Threads: 2, BF16: true})
	defer e.Close()

	r := rand.New(rand.NewPCG(1, 2))
	w := must(e.NewLinear(engine.LinearSpec{In: 64, Weights: [][]float32{normal(r, 64*192)}}))
	ws := e.NewWorkspace()
	data := normal(r, 300*64)
	spans := []engine.Span{{Start: 0, Len: 101}, {Start: 101, Len: 199}}

	step := func() {
		ws.Reset()
		x := ws.Tensor(engine.Narrow, 300, 64)
		y := ws.Tensor(engine.Narrow, 300, 192)
		dx := ws.Tensor(engine.Wide, 300, 64)
		out := ws.Tensor(engine.Narrow, 300, 64)
		lse := ws.Tensor(engine.Wide, 300, 2)
		e.Upload(x, data)
		e.LinearForward(y, x, w)
		seg := ws.Segments(engine.SegmentSpec{Q: spans, KV: spans})
		e.AttentionForward(out, lse, ws.View(y, 0, 300, 0, 64), ws.View(y, 0, 300, 64, 64), ws.View(y, 0, 300, 128, 64),
			seg, nil, 2)
		e.LinearBackward(dx, y, w, false)
		e.LinearBackward(dx, y, w, true)
	}

	step()
	step()
	blocks, bytes := e.Memory()
	n := testutil.Allocations(step)
	assert.Zerof(t, n, "a step allocates %v times", n)

	gotBlocks, gotBytes := e.Memory()
	assert.Equal(t, blocks, gotBlocks)
	assert.Equal(t, bytes, gotBytes)
}

// Numerics must be equal if and only if results are, and float32 must have one class with FMA.
func TestNumerics(t *testing.T) {
	results := map[string]string{}
	classes := map[string]string{}
	fused := map[string]bool{}
	eachMode(t, func(t *testing.T, opt Options) {
		e := open(opt)
		defer e.Close()
		var result string
		for _, a := range knownAnswers {
			result += fmt.Sprintln(must(a.compute(e)))
		}
		class := e.Numerics()
		if other, ok := results[class]; ok {
			assert.Equalf(t, result, other, "results differ within the class %s", class)
		}

		if other, ok := classes[result]; ok {
			assert.Equalf(t, class, other, "classes %s and %s have identical results", class, other)
		}

		results[class] = result
		classes[result] = class
		if e.fused() && !opt.BF16 {
			fused[class] = true
		}
	})
	assert.LessOrEqual(t, len(fused), 1)
}

func TestSelfTest(t *testing.T) {
	eachMode(t, func(t *testing.T, opt Options) {
		assert.NoError(t, selfTest(opt))
	})
}

// overwriting is a faulty backend that ignores requests to accumulate.
type overwriting struct{ backend }

func (b overwriting) multiply(p product) {
	p.accumulate = false
	b.backend.multiply(p)
}

func TestSelfTestDetectsFault(t *testing.T) {
	opt := Options{backend: func(e *executor) backend { return overwriting{newNative(e)} }}
	e := open(opt)
	defer e.Close()
	err := checkKnownAnswers(e)
	require.Error(t, err)
	assert.Truef(t, strings.HasPrefix(err.Error(), "matmul"), "got %v", err)

	opt.BF16 = true
	_, err = New(opt)
	assert.ErrorContains(t, err, "integer matmul", "want an error that names the integer matmul")
}
