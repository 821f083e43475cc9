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
			r, ws := rand.New(rand.NewPCG(1, 2)), e.NewWorkspace()
			tensor := func(p engine.Precision, rows, cols int) engine.Tensor {
				x := ws.View(ws.Tensor(p, rows+1, cols+8), 0, rows, shift, cols)
				e.Upload(x, normal(r, rows*cols))
				return x
			}
			for _, p := range []engine.Precision{engine.Wide, engine.Narrow} {
				x, delta, dx, rs := tensor(engine.Wide, n, cols), tensor(p, n, cols), tensor(engine.Wide, n, cols),
					tensor(engine.Wide, n, 1)
				sum, y, dg := tensor(engine.Wide, n, cols), tensor(p, n, cols), tensor(engine.Wide, 1, cols)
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

				gated, dgated := tensor(p, n, cols), tensor(p, n, cols)
				half, dy := tensor(p, n, cols/2), tensor(p, n, cols/2)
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
	ws, r := e.NewWorkspace(), rand.New(rand.NewPCG(1, 2))
	inf, nan := float32(math.Inf(1)), float32(math.NaN())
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
	loss, lse := ws.Tensor(engine.Wide, rows, 1), ws.Tensor(engine.Wide, rows, 1)
	targets := []int32{0, partCols + 5, 2*partCols + 1, cols - 1}
	e.CrossEntropyForward(loss, lse, x, ws.Index(targets))
	losses, lses := download(t, e, loss), download(t, e, lse)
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
	r, ws := rand.New(rand.NewPCG(1, 2)), e.NewWorkspace()
	ids := make([]int32, n)
	for i := range ids {
		ids[i] = int32(r.IntN(2*prompt) - prompt)
		if ids[i] == ^2 {
			ids[i] = 0 // an unreferenced prompt row
		}
	}
	x, want := normal(r, n*cols), normal(r, prompt*cols)
	dx, sum := ws.Tensor(engine.Wide, n, cols), ws.Tensor(engine.Wide, prompt, cols)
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
	x, y := ws.Tensor(engine.Wide, 1, maxNormCols), ws.Tensor(engine.Wide, 1, maxNormCols)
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
		r, ws := rand.New(rand.NewPCG(1, 2)), e.NewWorkspace()
		normWeight, err := e.NewNormWeight(normal(r, cols))
		require.NoError(t, err)
		table, err := e.NewTable(9, cols, normal(r, 9*cols))
		require.NoError(t, err)
		data, ids, best := normal(r, 3*cols), make([]int32, n), make([]int32, n)
		for i := range ids {
			ids[i] = int32(i%12 - 3)
		}
		step := func() {
			ws.Reset()
			prompt, index, positive := ws.Tensor(engine.Wide, 3, cols), ws.Index(ids), ws.Mask(n, cols)
			x, dx := ws.Tensor(engine.Wide, n, cols), ws.Tensor(engine.Wide, n, cols)
			y, dy := ws.Tensor(engine.Narrow, n, cols), ws.Tensor(engine.Narrow, n, cols)
			r, loss := ws.Tensor(engine.Wide, n, 1), ws.Tensor(engine.Wide, n, 1)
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
		assert.Zero(t, testing.AllocsPerRun(5, step), "a step allocates memory")
		assert.Lenf(t, e.held, held, "a step made %d device allocations", len(e.held)-held)
	})
}
