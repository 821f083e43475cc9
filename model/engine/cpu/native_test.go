//go:build cgo && unix && (amd64 || arm64)

package cpu

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine"
)

// panelIndex is the index of element (i, j) in a panel.
func (e *native) panelIndex(i, j int) int {
	v := 4 / e.operand.size()
	return i/v*e.panelCols()*v + j*v + i%v
}

// put stores v as element i of p, in the matmul dtype.
func (e *native) put(p unsafe.Pointer, i int, v float32) {
	if e.operand == bf16 {
		unsafe.Slice((*uint16)(p), i+1)[i] = toBF16(v)
	} else {
		unsafe.Slice((*float32)(p), i+1)[i] = v
	}
}

// panelsOf is w packed in panels, element (i, j) of k×n being w[i*rs + j*cs].
func panelsOf(e *native, w []float32, k, n, rs, cs int) []byte {
	size := paddedRow(k, e.operand) * e.panelCols()
	panelCols := e.panelCols()
	out := make([]byte, (n+panelCols-1)/panelCols*size)
	for j := range n {
		panel := unsafe.Pointer(&out[j/panelCols*size])
		for i := range k {
			e.put(panel, e.panelIndex(i, j%panelCols), w[i*rs+j*cs])
		}
	}
	return out
}

// TestPanels: weights are packed, and transposed, into the panels that the matmul reads.
func TestPanels(t *testing.T) {
	eachMode(t, func(t *testing.T, opt Options) {
		for _, s := range [][2]int{{1, 1}, {16, 16}, {64, 96}, {192, 256}, {70, 130}, {33, 200}, {400, 17}} {
			out, in := s[0], s[1]
			owner := open(opt)
			e := owner.backend.(*native)
			w := normal(rand.New(rand.NewPCG(3, 4)), out*in)
			l := must(e.pack(w, out, in))
			want := panelsOf(e, w, in, out, 1, in)
			got := unsafe.Slice((*byte)(l.forward[0].memory), len(want))
			assert.Equalf(t, want, got, "%d×%d: packed weights differ", out, in)

			want = panelsOf(e, w, out, in, in, 1)
			size := e.panelBytes(l.backward[0])
			m := e.memory.alloc(size)
			got = unsafe.Slice((*byte)(m), size)

			for i := range e.panels(in) {
				for j := range got {
					got[j] = 0xff
				}
				e.transpose(l.backward[0], i, m)
				assert.Equalf(t, want[i*size:(i+1)*size], got, "%d×%d: transposed panel %d differs", out, in, i)
			}

			owner.Close()
		}
	})
}

// TestPanelRows checks that results are independent of the batch size, the transposition strategy
// and the thread count.
func TestPanelRows(t *testing.T) {
	const rows = 421
	eachMode(t, func(t *testing.T, opt Options) {
		for _, s := range [][2]int{
			{130, 96}, {33, 65}, {640, 512}, {20000, 256},
		} { // The last shape is transposed in two parts.
			if s[0] > 1000 && (!isFastest(opt) || opt.BF16) && !testutil.IsExtended() {
				continue
			}

			r := rand.New(rand.NewPCG(1, 2))
			w := normal(r, s[0]*s[1])
			x := normal(r, rows*s[1])
			dy := normal(r, rows*s[0])
			run := func(threads, first, n int) (y, dx []float64) {
				opt.Threads = threads
				e := open(opt)
				defer e.Close()

				if first > 0 {
					e.backend.(*native).cacheRoom = 0
				}

				l := must(e.NewLinear(engine.LinearSpec{In: s[1], Weights: [][]float32{w}}))
				ws := e.NewWorkspace()
				xt := ws.Tensor(engine.Narrow, n, s[1])
				yt := ws.Tensor(engine.Narrow, n, s[0])
				dyt := ws.Tensor(engine.Wide, n, s[0])
				dxt := ws.Tensor(engine.Wide, n, s[1])
				e.Upload(xt, x[first*s[1]:(first+n)*s[1]])
				e.Upload(dyt, dy[first*s[0]:(first+n)*s[0]])
				e.LinearForward(yt, xt, l)
				e.LinearBackward(dxt, dyt, l, false)
				e.LinearBackward(dxt, dyt, l, true)
				y = make([]float64, n*s[0])
				dx = make([]float64, n*s[1])
				for _, err := range []error{e.Download(y, yt), e.Download(dx, dxt)} {
					require.NoError(t, err)
				}

				return y, dx
			}

			y, dx := run(2, 0, rows)
			for _, c := range []struct{ threads, first, n int }{
				{1, 0, rows}, {3, 1, rows - 1}, {2, 100, 1}, {2, 200, 5}, {2, 17, 150},
			} {
				gotY, gotDX := run(c.threads, c.first, c.n)
				assert.Equalf(t, y[c.first*s[0]:(c.first+c.n)*s[0]], gotY, "%v, %+v: forward results differ", s, c)
				assert.Equalf(t, dx[c.first*s[1]:(c.first+c.n)*s[1]], gotDX, "%v, %+v: backward results differ", s, c)
			}
		}
	})
}

// TestBF16Storage compares weights that are stored in bfloat16 with the same values in float32.
func TestBF16Storage(t *testing.T) {
	eachMode(t, func(t *testing.T, opt Options) {
		e := open(opt)
		defer e.Close()

		if e.backend.(*native).operand == bf16 {
			t.Skip("this mode stores all weights in bfloat16")
		}

		for _, s := range [][3]int{{1, 1, 1}, {7, 33, 65}, {200, 131, 1101}, {20, 1100, 128}} {
			n := s[0]
			out := s[1]
			in := s[2]
			r := rand.New(rand.NewPCG(1, 2))
			inexact := normal(r, out*in)
			exact := normal(r, out*in)
			x := normal(r, n*in)
			for i, v := range exact {
				exact[i] = math.Float32frombits(math.Float32bits(v) &^ 0xffff)
			}

			copy(x, sparse(r, n/2*in, 0.05))
			run := func(w engine.Linear) []float32 {
				ws := e.NewWorkspace()
				all := make([]float32, n*(out+2*in))
				results := ws.Tensor(engine.Wide, n, out+2*in)
				positive := ws.Mask(n, in)
				xt := ws.Tensor(engine.Narrow, n, in)
				y := ws.View(results, 0, n, 0, out)
				e.Upload(xt, x)
				e.ReLUForward(xt, xt, positive)
				e.LinearForward(y, xt, w)
				e.LinearBackward(ws.View(results, 0, n, out, in), y, w, false)
				engine.LinearReLUBackward(e, ws.View(results, 0, n, out+in, in), y, w, positive)

				return must(all, e.DownloadFloat32(all, results))
			}

			narrow := must(e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{exact}}))
			wide := must(e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{inexact}}))
			require.Equalf(t, bf16, narrow.(*linear).forward[0].dt, "%v", s)
			require.Equalf(t, f32, wide.(*linear).forward[0].dt, "%v: want bfloat16 storage for exact values only", s)

			for i, values := range [][]float32{exact, inexact} {
				e.backend.(*native).cacheRoom = i * transposeCacheBytes
				must(0, errors.Join(e.SetLinear(narrow, values), e.SetLinear(wide, values)))
				assert.Equalf(t, run(wide), run(narrow), "%v: the results of update %d depend on the storage", s, i)
			}
		}
	})
}

// TestSparseRows checks that the sparse path is correct and batch invariant.
func TestSparseRows(t *testing.T) {
	const rows, out = 70, 75
	eachMode(t, func(t *testing.T, opt Options) {
		extendedUnlessFastest(t, opt)
		tol := 1e-6
		if opt.BF16 {
			tol = 1.0 / 128 // Both operands are rounded.
		}

		for _, in := range []int{1, 64, 130, 700, 10000, 17000} {
			r := rand.New(rand.NewPCG(1, 2))
			e := open(opt)
			weights := normal(r, in*out)
			w := must(e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{weights}}))

			some := sparse(r, rows*in, 0.05)
			mixed := normal(r, rows*in)
			for i := 0; i < rows; i += 1 + i%4 {
				copy(mixed[i*in:], some[i*in:(i+1)*in])
			}

			multiply := func(x []float32, accumulate bool) []float64 {
				ws := e.NewWorkspace()
				xt := ws.Tensor(engine.Narrow, rows, in)
				yt := ws.Tensor(engine.Wide, rows, out)
				e.Upload(xt, x)
				e.Upload(yt, make([]float32, rows*out))
				e.multiply(product{x: *mat(xt), y: *mat(yt), w: w.(*linear).forward, accumulate: accumulate})
				y := make([]float64, rows*out)
				require.NoError(t, e.Download(y, yt))
				return y
			}

			got := multiply(some, false)
			added := multiply(some, true)
			beside := multiply(mixed, false)
			assert.Equalf(t, added, got, "%d deep: accumulating into zeros changes the results", in)

			for i := 0; i < rows; i += 1 + i%4 {
				assert.Equalf(t, beside[i*out:(i+1)*out], got[i*out:(i+1)*out],
					"%d deep: row %d depends on its neighbors", in, i)
			}

			for i, v := range got {
				var want, size float64
				column := weights[i%out*in:][:in]
				for k, x := range some[i/out*in : (i/out+1)*in] {
					term := float64(x) * float64(column[k])
					want += term
					size += math.Abs(term)
				}
				require.InDeltaf(t, want, v, tol*size, "%d deep: element %d is %v, want %v", in, i, v, want)
			}

			e.Close()
		}
	})
}

// Enough sparse rows read a copy of the weights in another layout, which must change no bit.
func TestSparseHintChangesNothing(t *testing.T) {
	const rows, in, out = 2*maxRows + 5, 3 * byRowsPanel, 5 * byRowsPanel
	r := rand.New(rand.NewPCG(1, 2))
	weights := [][]float32{normal(r, in*out)}
	x := sparse(r, rows*in, 0.05)
	dy := sparse(r, rows*out, 0.05)
	copy(x[7*in:], normal(r, 3*in)) // Some rows are dense.
	copy(dy[maxRows*out:], normal(r, out))

	eachMode(t, func(t *testing.T, opt Options) {
		extendedUnlessFastest(t, opt)
		run := func(hint bool, threads int) []float64 {
			opt.Threads = threads
			e := open(opt)
			defer e.Close()

			w := must(e.NewLinear(engine.LinearSpec{In: in, Weights: weights, SparseInput: hint, SparseGradient: hint}))
			ws := e.NewWorkspace()
			xt, dyt := ws.Tensor(engine.Narrow, rows, in), ws.Tensor(engine.Narrow, rows, out)
			yt, dxt := ws.Tensor(engine.Wide, rows, out), ws.Tensor(engine.Wide, rows, in)
			e.Upload(xt, x)
			e.Upload(dyt, dy)
			e.LinearForward(yt, xt, w)
			e.LinearBackward(dxt, dyt, w, false)
			e.LinearBackward(dxt, dyt, w, true)

			results := make([]float64, rows*(out+in))
			require.NoError(t, e.Download(results[:rows*out], yt))
			require.NoError(t, e.Download(results[rows*out:], dxt))
			return results
		}

		want := run(false, 1)
		for _, threads := range []int{1, 3} {
			assert.Truef(t, slices.Equal(want, run(true, threads)), "the results differ with %d threads", threads)
		}
	})
}

// The masked backward pass must match the dense one and be batch invariant, for any mix of sparse
// and dense rows.
func TestMaskedRows(t *testing.T) {
	for _, out := range []int{150, 2 * byRowsPanel} { // In bfloat16, only whole panels are masked.
		t.Run(strconv.Itoa(out), func(t *testing.T) { testMaskedRows(t, out) })
	}
}

func testMaskedRows(t *testing.T, out int) {
	const rows, in = 230, 700
	r := rand.New(rand.NewPCG(1, 2))
	weights := normal(r, in*out)
	values := sparse(r, rows*in, 0.15)
	grads := normal(r, rows*out)
	for _, i := range []int{0, 1, 5, 100, 191, 192, 229} {
		copy(values[i*in:], normal(r, in))
	}

	eachMode(t, func(t *testing.T, opt Options) {
		e := open(opt)
		defer e.Close()

		w := must(e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{weights}}))
		ws := e.NewWorkspace()
		run := func(e engine.Engine, first, n int) []float64 {
			x := ws.Tensor(engine.Wide, n, in)
			dy := ws.Tensor(engine.Wide, n, out)
			positive := ws.Mask(n, in)
			e.Upload(x, values[first*in:][:n*in])
			e.Upload(dy, grads[first*out:][:n*out])
			e.ReLUForward(x, x, positive)
			engine.LinearReLUBackward(e, x, dy, w, positive)
			dx := make([]float64, n*in)
			return must(dx, e.Download(dx, x))
		}

		got := run(e, 0, rows)
		var largest float64
		for i, want := range run(struct{ engine.Engine }{e}, 0, rows) { // The wrapper hides Masker.
			largest = max(largest, math.Abs(got[i]-want))
		}
		require.Less(t, largest, 1e-4, "the largest difference from the unmasked matmul")

		for i := range rows {
			assert.Equalf(t, run(e, i, 1), got[i*in:][:in], "row %d depends on its neighbors", i)
		}
	})
}

// TestMatmulAtBlockEdges multiplies small integers, whose sums are exact in every mode. The sizes lie
// around those of AMX's tiles and blocks. Rows of bfloat16 with an odd stride start within a word.
func TestMatmulAtBlockEdges(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	integers := func(n int) []float32 {
		x := make([]float32, n)
		for i := range x {
			x[i] = float32(r.IntN(9) - 4)
		}
		return x
	}

	eachMode(t, func(t *testing.T, opt Options) {
		e := open(opt)
		defer e.Close()

		sizes := []int{1, 15, 16, 17, 32, 33, 48, 66}
		for i := range 2 * len(sizes) * len(sizes) {
			rows, in, out := sizes[i%len(sizes)], sizes[i/len(sizes)%len(sizes)], sizes[r.IntN(len(sizes))]
			stride := in + i/(len(sizes)*len(sizes))
			weights, inputs := integers(out*in), integers(rows*stride)

			want := make([]float32, rows*out)
			for j := range want {
				for k := range in {
					want[j] += inputs[j/out*stride+k] * weights[j%out*in+k]
				}
			}

			ws := e.NewWorkspace()
			x := ws.Tensor(engine.Narrow, rows, stride)
			y := ws.Tensor(engine.Wide, rows, out)
			w := must(e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{weights}}))
			e.Upload(x, inputs)
			e.LinearForward(y, ws.View(x, 0, rows, 0, in), w)
			got := make([]float32, len(want))
			require.NoError(t, e.DownloadFloat32(got, y))
			require.Equalf(t, want, got, "%d×%d with stride %d, times %d×%d", rows, in, stride, in, out)
		}
	})
}
