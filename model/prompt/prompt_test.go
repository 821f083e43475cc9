package prompt

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/gauss"
)

func dpt(e, b, c int) Config { return Config{Method: "dpt", Dim: e, Bottleneck: b, Length: c} }

// sizes are shapes at which layouts and gorgonia's special cases differ.
var sizes = []Config{
	dpt(1, 1, 1), dpt(5, 1, 1), dpt(1, 1, 4), dpt(1, 3, 1), dpt(4, 1, 3), dpt(3, 2, 5), dpt(7, 9, 2), dpt(3, 3, 3),
	dpt(64, 10, 20), dpt(130, 10, 100),
}

// bumpy is the nonlinear loss Σ w·sin(x) + x²/2, with a different w per element.
func bumpy(x []float32) (float64, []float32, error) {
	loss := 0.0
	grad := make([]float32, len(x))
	for i, v := range x {
		w := 1 + float64(i%11)/3
		loss += w*math.Sin(float64(v)) + float64(v)*float64(v)/2
		grad[i] = float32(w*math.Cos(float64(v)) + float64(v))
	}
	return loss, grad, nil
}

// initial returns Gaussian parameters.
func initial(cfg Config, seed uint64, std float64) []float32 {
	params, err := cfg.Init(Initializer{Seed: seed, Std: std})
	if err != nil {
		panic(err)
	}
	return params
}

func newGraph(t testing.TB, cfg Config) *Graph {
	t.Helper()
	g, err := NewGraph(cfg)
	require.NoError(t, err)
	return g
}

// TestEmbeddings checks the layout and the values: (A·B)^T, one row per token.
func TestEmbeddings(t *testing.T) {
	for _, cfg := range sizes {
		params := initial(cfg, 1, 1)
		got, err := newGraph(t, cfg).Embeddings(params)
		require.NoErrorf(t, err, "%+v", cfg)

		a := params[:cfg.Dim*cfg.Bottleneck]
		b := params[cfg.Dim*cfg.Bottleneck:]
		for i := range cfg.Length {
			for j := range cfg.Dim {
				var want float64
				for k := range cfg.Bottleneck {
					want += float64(a[j*cfg.Bottleneck+k]) * float64(b[k*cfg.Length+i])
				}
				require.Equalf(t, float32(want), got[i*cfg.Dim+j], "%+v: token %d, dimension %d", cfg, i, j)
			}
		}
	}
}

// TestGradientByHand checks dA = dP·B^T and dB = A^T·dP, with dP (e×c) the
// transpose of what the loss returns, and that the loss sees the embeddings.
func TestGradientByHand(t *testing.T) {
	for _, cfg := range sizes {
		e := cfg.Dim
		b := cfg.Bottleneck
		c := cfg.Length
		g := newGraph(t, cfg)
		params := initial(cfg, 2, 0.5)
		rows, err := g.Embeddings(params)
		require.NoError(t, err)

		var seen, dP []float32
		value, grad, err := g.gradient(params, func(x []float32) (float64, []float32, error) {
			loss, grad, err := bumpy(x)
			seen = slices.Clone(x)
			dP = grad
			return loss, grad, err
		})
		require.NoErrorf(t, err, "%+v", cfg)

		want, _, _ := bumpy(rows)
		assert.Equalf(t, want, value, "%+v", cfg)
		assert.Equalf(t, rows, seen, "%+v", cfg)

		A, B := params[:e*b], params[e*b:]
		for i := range grad {
			var want float64
			if i < e*b {
				for k := range c {
					want += float64(dP[k*e+i/b]) * float64(B[i%b*c+k])
				}
			} else {
				for k := range e {
					want += float64(A[k*b+(i-e*b)/c]) * float64(dP[(i-e*b)%c*e+k])
				}
			}

			require.Equalf(t, float32(want), grad[i],
				"%+v: gradient of parameter %d is %v, want %v", cfg, i, grad[i], float32(want))
		}
	}
}

// TestGradientByDifferences checks the gradient against central differences of
// the loss in a direction per matrix.
func TestGradientByDifferences(t *testing.T) {
	for _, cfg := range []Config{dpt(3, 2, 5), dpt(16, 4, 6)} {
		g := newGraph(t, cfg)
		params := initial(cfg, 3, 0.7)
		_, grad, err := g.gradient(params, bumpy)
		require.NoError(t, err)
		for _, tensor := range cfg.Tensors() {
			dir := make([]float32, len(params))
			gauss.New(4, tensor.Name).Fill(dir[tensor.Offset:tensor.Offset+tensor.Size()], 1)
			const h = 1e-3
			at := func(h float32) float64 {
				x := slices.Clone(params)
				for i := range x {
					x[i] += h * dir[i]
				}
				v, _, err := g.gradient(x, bumpy)
				require.NoError(t, err)
				return v
			}

			got := (at(h) - at(-h)) / (2 * h)
			var want float64
			for i := range dir {
				want += float64(dir[i]) * float64(grad[i])
			}
			assert.InDeltaf(t, want, got, 1e-3*math.Abs(want), "%+v: %s", cfg, tensor.Name)
		}
	}
}

// TestDeterminism runs the same gradient in fresh graphs, after other work, in
// parallel and with other numbers of threads.
func TestDeterminism(t *testing.T) {
	cfg := dpt(130, 10, 100)
	params := initial(cfg, 5, 0.1)
	_, want, err := newGraph(t, cfg).gradient(params, bumpy)
	require.NoError(t, err)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))

	for _, procs := range []int{1, 3, 8} {
		runtime.GOMAXPROCS(procs)
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				g, err := NewGraph(cfg)
				if !assert.NoError(t, err) {
					return
				}

				for range 3 {
					_, _, err := g.gradient(initial(cfg, 9, 2), bumpy)
					assert.NoError(t, err)

					_, got, err := g.gradient(params, bumpy)
					if assert.NoError(t, err, "the gradient differs") {
						assert.Equal(t, want, got, "the gradient differs")
					}
				}
			})
		}

		wg.Wait()
	}
}

// lossFunc stands for the backbone. It returns a loss and its gradient with respect to the prompt.
type lossFunc func(prompt []float32) (loss float64, grad []float32, err error)

// gradient runs the forward pass, the loss and the backward pass.
func (g *Graph) gradient(params []float32, loss lossFunc) (value float64, grad []float32, err error) {
	rows, err := g.Embeddings(params)
	if err == nil {
		value, grad, err = loss(rows)
	}
	if err == nil {
		grad, err = g.Backward(params, grad)
	}
	return value, grad, err
}

func TestGradientErrors(t *testing.T) {
	cfg := dpt(3, 2, 4)
	g := newGraph(t, cfg)
	params := initial(cfg, 1, 1)
	const want = "gradient of 11 elements, want 12 (4×3)"
	grad, err := g.Backward(params, make([]float32, 11))
	assert.ErrorContains(t, err, want)
	assert.Nil(t, grad)

	_, _, err = g.gradient(params, bumpy)
	assert.NoError(t, err, "after an error")

	_, _, err = g.gradient(params[1:], bumpy)
	assert.ErrorContains(t, err, "13 parameters, want 14")

	_, err = g.Embeddings(nil)
	assert.ErrorContains(t, err, "0 parameters, want 14")
}

// TestNoGrowth runs thousands of steps: neither the heap nor the number of
// goroutines may grow with them.
func TestNoGrowth(t *testing.T) {
	cfg := dpt(32, 4, 8)
	g := newGraph(t, cfg)
	params := initial(cfg, 1, 1)
	grad := make([]float32, cfg.Dim*cfg.Length)
	run := func(n int) (heap uint64, objects uint64) {
		for range n {
			_, _, err := g.gradient(params, func([]float32) (float64, []float32, error) {
				return 1, grad, nil
			})
			require.NoError(t, err)
			_, err = g.Embeddings(params)
			require.NoError(t, err)
		}

		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc, m.HeapObjects
	}

	heap, objects := run(200)
	before := runtime.NumGoroutine()
	heap2, objects2 := run(4000)
	assert.LessOrEqual(t, heap2, heap+64<<10, "in 4000 steps")
	assert.LessOrEqual(t, objects2, objects+400, "in 4000 steps")

	after := runtime.NumGoroutine()
	assert.LessOrEqualf(t, after, before+2, "goroutines grew from %d to %d", before, after)
}

func TestConfig(t *testing.T) {
	cfg := dpt(1024, 10, 100)
	assert.Equal(t, 11_240, cfg.Size())

	assert.Equal(t, []Tensor{
		{Name: "A", Shape: []int{1024, 10}, Factor: true},
		{Name: "B", Shape: []int{10, 100}, Offset: 10_240, Factor: true, Precise: true},
	}, cfg.Tensors())

	for want, bad := range map[string]Config{
		`unknown method "lora", want one of dpt`: {Method: "lora", Dim: 1, Length: 1, Bottleneck: 1},
		"dimension is 0":                         dpt(0, 1, 1),
		"bottleneck is -1":                       dpt(1, -1, 1),
		"length is 0":                            dpt(1, 1, 0),
		"has more than":                          dpt(1<<20, 1<<20, 1),
	} {
		_, err := NewGraph(bad)
		assert.ErrorContains(t, err, want)
	}
}

// TestInit pins the initialization for a seed. Every trained prompt depends on it.
func TestInit(t *testing.T) {
	cfg := dpt(3, 2, 4)
	got := initial(cfg, 42, 0.02)
	want := []float32{
		0.01428827, 0.013426814, -0.023700915, -0.018555649, 0.0012596999, 0.0058108247, 0.018135061, 0.013495016,
		0.009749654, 0.042621356, -0.024549566, -0.0012280685, 0.0155553445, -0.01498858,
	}
	assert.Equal(t, want, got, "Init")

	a := initial(cfg, 42, 1)
	wider := initial(dpt(3, 2, 9), 42, 1)
	assert.Equal(t, a[:6], wider[:6], "A depends on the size of B")
	assert.False(t, slices.Equal(a[:6], a[6:12]), "A and B start with the same values")
}

// A reused graph must match a fresh one bit for bit, and must not modify its inputs.
func TestBackwardReuse(t *testing.T) {
	for _, m := range Methods {
		cfg := Config{Method: m.Name, Dim: 8, Length: 3, Bottleneck: DefaultBottleneck(m.Name, 8, 3)}
		g := newGraph(t, cfg)
		for seed := range uint64(3) {
			params := initial(cfg, seed, 1)
			upstream := initial(Config{Method: PT, Dim: 8, Length: 3}, seed, 1)
			got, err := g.Backward(params, upstream)
			require.NoError(t, err)
			want, err := newGraph(t, cfg).Backward(params, upstream)
			require.NoErrorf(t, err, "%s: gradient %d differs from that of a fresh graph", m.Name, seed)
			assert.Equalf(t, want, got, "%s: gradient %d differs from that of a fresh graph", m.Name, seed)
		}
	}
}

// TestMatmul checks that matmulOp equals a sequential float64 dot product bit for bit.
func TestMatmul(t *testing.T) {
	for _, s := range [][3]int{{1, 1, 1}, {3, 4, 5}, {5, 11, 2}, {11, 40, 37}} {
		op := matmulOp{s[0], s[1], s[2], new(buffer)}
		a := make([]float32, op.m*op.k)
		b := make([]float32, op.k*op.n)
		for _, x := range [][]float32{a, b} {
			for i := range x {
				x[i] = float32(math.Sin(float64(i + len(x))))
			}
		}

		for i, got := range op.multiply(a, b) {
			var want float64
			for l := range op.k {
				want += float64(a[i/op.n*op.k+l]) * float64(b[l*op.n+i%op.n])
			}
			assert.Equalf(t, float32(want), got, "%v: element %d is %v, want %v", s, i, got, want)
		}
	}
}

// BenchmarkGradient measures the graphs of one step with 16 micro-batches.
func BenchmarkGradient(b *testing.B) {
	for _, cfg := range []Config{dpt(64, 10, 20), dpt(1024, 10, 100)} {
		b.Run(fmt.Sprintf("%dx%dx%d", cfg.Dim, cfg.Bottleneck, cfg.Length), func(b *testing.B) {
			g := newGraph(b, cfg)
			params := initial(cfg, 1, 1)
			grads := make([][]float32, 16)
			for i := range grads {
				grads[i] = slices.Repeat([]float32{float32(i)}, cfg.Dim*cfg.Length)
			}

			b.ReportAllocs()
			for b.Loop() {
				_, err := g.Embeddings(params)
				require.NoError(b, err)
				for _, grad := range grads {
					_, err = g.Backward(params, grad)
					require.NoError(b, err)
				}
			}
		})
	}
}
