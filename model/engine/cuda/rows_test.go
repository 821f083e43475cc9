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

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine"
)

func download(t *testing.T, e *Engine, x engine.Tensor) []float32 {
	t.Helper()
	out := make([]float32, x.Rows()*x.Cols())
	require.NoError(t, e.DownloadFloat32(out, x))
	return out
}

// TestLayouts checks that the aligned and unaligned code paths are bitwise identical.
func TestLayouts(t *testing.T) {
	eachType(t, func(t *testing.T, e *Engine) {
		const n, cols = 5, 1104 // Rows span several warps, and each half consists of full chunks.
		normWeight, err := e.NewNormWeight(normal(rand.New(rand.NewPCG(1, 1)), cols))
		require.NoError(t, err)
		run := func(shift int) (out [][]float32) {
			r := rand.New(rand.NewPCG(1, 2))
			ws := e.NewWorkspace()
			tensor := func(p engine.Precision, rows, cols int) engine.Tensor {
				x := ws.View(ws.Tensor(p, rows+1, cols+8), 0, rows, shift, cols)
				e.Upload(x, normal(r, rows*cols))
				return x
			}

			for _, p := range []engine.Precision{engine.Wide, engine.Narrow} {
				x := tensor(engine.Wide, n, cols)
				delta := tensor(p, n, cols)
				dx := tensor(engine.Wide, n, cols)
				rs := tensor(engine.Wide, n, 1)
				sum := tensor(engine.Wide, n, cols)
				y := tensor(p, n, cols)
				dg := tensor(engine.Wide, 1, cols)
				e.NormForward(y, rs, x, normWeight, 1e-6)
				out = append(out, download(t, e, y), download(t, e, rs))
				e.AddNormForward(sum, y, rs, x, delta, normWeight, 1e-6)
				e.NormBackward(dx, delta, sum, rs, normWeight)
				e.NormWeightGradient(dg, delta, sum, rs)
				prompt := tensor(engine.Wide, 2, cols)
				e.EmbedBackward(prompt, delta, ws.Index([]int32{-1, -2, -1, 7, -1}))
				for _, x := range []engine.Tensor{sum, y, rs, dx, dg, prompt} {
					out = append(out, download(t, e, x))
				}

				gated := tensor(p, n, cols)
				dgated := tensor(p, n, cols)
				half := tensor(p, n, cols/2)
				dy := tensor(p, n, cols/2)
				e.GatedGELUForward(half, gated)
				out = append(out, download(t, e, half))
				e.GatedGELUBackward(dgated, dy, gated)
				out = append(out, download(t, e, dgated))
				e.GatedSiLUForward(half, gated)
				out = append(out, download(t, e, half))
				e.GatedSiLUBackward(dgated, dy, gated)
				out = append(out, download(t, e, dgated))
			}

			return out
		}

		want := run(0)
		for i, got := range run(3) {
			assert.Equalf(t, want[i], got, "result %d differs for unaligned rows", i)
		}
	})
}

// TestLargeVocabulary tests cross-entropy and argmax on rows that span several blocks.
func TestLargeVocabulary(t *testing.T) {
	e := mustOpen(t, Options{})
	const cols = 2*partCols + 1000
	ws := e.NewWorkspace()
	r := rand.New(rand.NewPCG(1, 2))
	inf := float32(math.Inf(1))
	nan := float32(math.NaN())

	row := func(at map[int]float32) []float32 {
		x := normal(r, cols)
		for i, v := range at {
			x[i] = v
		}
		return x
	}

	var data []float32
	want := []int32{0, partCols - 1, partCols, cols - 1, 17, -1, -1, 0}
	for _, x := range [][]float32{
		row(map[int]float32{0: 9, partCols: 9, cols - 1: 9}),
		row(map[int]float32{partCols - 1: 9, partCols: 9}),
		row(map[int]float32{partCols: 9, 2 * partCols: 9}),
		row(map[int]float32{cols - 1: 9}),
		row(map[int]float32{17: inf, 18: inf, partCols + 3: 5}),
		row(map[int]float32{17: inf, 2*partCols + 3: nan}),
		row(map[int]float32{0: -nan, 17: inf}),
		slices.Repeat([]float32{-inf}, cols),
	} {
		data = append(data, x...)
	}

	x := ws.Tensor(engine.Wide, len(want), cols)
	e.Upload(x, data)
	got := make([]int32, len(want))
	require.NoError(t, e.Argmax(got, x))
	assert.Equal(t, want, got)

	const rows = 4 // These rows are finite.
	x = ws.View(x, 0, rows, 0, cols)
	loss := ws.Tensor(engine.Wide, rows, 1)
	lse := ws.Tensor(engine.Wide, rows, 1)
	targets := []int32{0, partCols + 5, 2*partCols + 1, cols - 1}
	e.CrossEntropyForward(loss, lse, x, ws.Index(targets))

	losses := download(t, e, loss)
	lses := download(t, e, lse)
	for i, target := range targets {
		sum := 0.0
		for _, v := range data[i*cols : (i+1)*cols] {
			sum += math.Exp(float64(v))
		}
		want := math.Log(sum)
		got := float64(lses[i])
		assert.Lessf(t, math.Abs(got-want), 2e-6, "row %d: got log-sum-exp %v, want %v", i, got, want)

		want -= float64(data[i*cols+int(target)])
		got = float64(losses[i])
		assert.Lessf(t, math.Abs(got-want), 2e-6, "row %d: loss is %v, want %v", i, got, want)
	}
}

// EmbedBackward accumulates rows sequentially.
func TestEmbedBackwardOrder(t *testing.T) {
	e := mustOpen(t, Options{})
	const n, prompt, cols = 300, 7, 9
	r := rand.New(rand.NewPCG(1, 2))
	ws := e.NewWorkspace()

	ids := make([]int32, n)
	for i := range ids {
		ids[i] = int32(r.IntN(2*prompt) - prompt)
		if ids[i] == ^2 {
			ids[i] = 0 // an unreferenced prompt row
		}
	}

	x := normal(r, n*cols)
	want := normal(r, prompt*cols)
	dx := ws.Tensor(engine.Wide, n, cols)
	sum := ws.Tensor(engine.Wide, prompt, cols)
	e.Upload(dx, x)
	e.Upload(sum, want)
	e.EmbedBackward(sum, dx, ws.Index(ids))

	for i, id := range ids {
		for j := range cols {
			if id < 0 {
				want[int(^id)*cols+j] += x[i*cols+j]
			}
		}
	}

	assert.Equal(t, want, download(t, e, sum), "the result differs from a sequential sum")
}

// A norm weight that is too wide for a thread block is rejected at load time.
func TestNormWeightTooLong(t *testing.T) {
	e := mustOpen(t, Options{})
	want := fmt.Sprintf("norm weight: %d elements, want at most %d for a norm on a GPU", maxNormCols+1, maxNormCols)
	_, err := e.NewNormWeight(make([]float32, maxNormCols+1))
	assert.EqualError(t, err, want)

	longest, err := e.NewNormWeight(slices.Repeat([]float32{2}, maxNormCols))
	require.NoError(t, err)
	ws := e.NewWorkspace()
	x := ws.Tensor(engine.Wide, 1, maxNormCols)
	y := ws.Tensor(engine.Wide, 1, maxNormCols)
	r := ws.Tensor(engine.Wide, 1, 1)
	e.Upload(x, slices.Repeat([]float32{0.5}, maxNormCols))
	e.NormForward(y, r, x, longest, 0)
	got := download(t, e, y)
	assert.Equal(t, float32(2), got[0])
	assert.Equal(t, float32(2), got[maxNormCols-1])
}

// TestSteadyState checks that repeated ops allocate no host or device memory.
func TestSteadyState(t *testing.T) {
	eachType(t, func(t *testing.T, e *Engine) {
		const n, cols = 20, 70
		r := rand.New(rand.NewPCG(1, 2))
		ws := e.NewWorkspace()
		normWeight, err := e.NewNormWeight(normal(r, cols))
		require.NoError(t, err)
		table, err := e.NewTable(9, cols, normal(r, 9*cols))
		require.NoError(t, err)

		data := normal(r, 3*cols)
		ids := make([]int32, n)
		best := make([]int32, n)
		for i := range ids {
			ids[i] = int32(i%12 - 3)
		}

		step := func() {
			ws.Reset()
			prompt := ws.Tensor(engine.Wide, 3, cols)
			index := ws.Index(ids)
			positive := ws.Mask(n, cols)
			x := ws.Tensor(engine.Wide, n, cols)
			dx := ws.Tensor(engine.Wide, n, cols)
			y := ws.Tensor(engine.Narrow, n, cols)
			dy := ws.Tensor(engine.Narrow, n, cols)
			r := ws.Tensor(engine.Wide, n, 1)
			loss := ws.Tensor(engine.Wide, n, 1)
			e.Upload(prompt, data)
			e.EmbedForward(x, table, prompt, index)
			e.NormForward(y, r, x, normWeight, 1e-6)
			e.ReLUForward(y, y, positive)
			e.ReLUBackward(y, y, positive)
			e.AddNormForward(x, dy, r, x, y, normWeight, 1e-6)
			e.CrossEntropyForward(loss, r, x, ws.Index(best))
			e.CrossEntropyBackward(dx, x, r, ws.Index(best))
			e.NormBackward(dx, dy, x, r, normWeight)
			e.NormWeightGradient(ws.View(prompt, 0, 1, 0, cols), dy, x, r)
			e.EmbedBackward(prompt, dx, index)
			require.NoError(t, e.Argmax(best, x))
			clear(best)
		}

		step()
		step()
		held := len(e.held)
		assert.Zero(t, testutil.Allocations(step), "a step allocates memory")
		assert.Lenf(t, e.held, held, "a step made %d device allocations", len(e.held)-held)
	})
}
