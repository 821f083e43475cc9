package prompt

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/gauss"
	"github.com/dptune/dpt/model/internal/linalg"
)

// shapes are sizes at which layouts and gorgonia's special cases differ.
var shapes = []struct{ dim, length, bottleneck int }{
	{1, 1, 1}, {2, 1, 1}, {5, 1, 1}, {1, 4, 1}, {4, 4, 1}, {5, 3, 2}, {5, 3, 3}, {7, 3, 2}, {6, 1, 4}, {6, 4, 2},
	{3, 6, 3}, {3, 6, 9}, {64, 10, 30},
}

// sized returns a method's config of the given size. It omits the bottleneck if the method has none.
func sized(m *Method, dim, length, bottleneck int) Config {
	if m.Bottleneck == nil {
		bottleneck = 0
	}
	return Config{Method: m.Name, Dim: dim, Length: length, Bottleneck: bottleneck}
}

// allConfigs returns every registered method in each of the shapes that it accepts.
func allConfigs(t *testing.T) []Config {
	t.Helper()
	var all []Config
	for _, m := range Methods {
		var valid []Config
		for _, shape := range shapes {
			if cfg := sized(m, shape.dim, shape.length, shape.bottleneck); cfg.Validate() == nil {
				valid = append(valid, cfg)
			}
		}
		require.NotEmptyf(t, valid, "method %s accepts none of the shapes; add one for it", m.Name)
		all = append(all, valid...)
	}
	return all
}

// named returns the parts of params by name, in float64.
func named(cfg Config, params []float32) map[string][]float64 {
	out := map[string][]float64{}
	for _, t := range cfg.Tensors() {
		for _, v := range params[t.Offset : t.Offset+t.Size()] {
			out[t.Name] = append(out[t.Name], float64(v))
		}
	}
	return out
}

// scrambled are parameters of which none is 0 or 1 and about half of Σ is negative.
func scrambled(cfg Config) []float32 {
	params := initial(cfg, 3, 0.7)
	noise := make([]float32, len(params))
	gauss.New(11, "noise").Fill(noise, 0.6)
	for i := range params {
		params[i] += noise[i]
	}

	if cfg.Method == "svd" {
		sigma := cfg.Tensors()[1]
		for i := range sigma.Size() {
			if i%2 == 1 {
				params[sigma.Offset+i] = -0.4 - float32(i)/10
			} else {
				params[sigma.Offset+i] = 0.5 + float32(i)/10
			}
		}
	}

	return params
}

func TestMethodsEmbeddings(t *testing.T) {
	for _, cfg := range allConfigs(t) {
		define := definitionOf(t, cfg.Method)
		params := scrambled(cfg)
		got, err := newGraph(t, cfg).Embeddings(params)
		require.NoErrorf(t, err, "%+v", cfg)
		p := named(cfg, params)
		for i := range cfg.Length {
			for j := range cfg.Dim {
				want := define(cfg, p, i, j)
				require.LessOrEqualf(t, math.Abs(float64(got[i*cfg.Dim+j])-want), 2e-6*(1+math.Abs(want)),
					"%+v: token %d, dimension %d is %v, want %v", cfg, i, j, got[i*cfg.Dim+j], want)
			}
		}
	}
}

// TestMethodsGradientByDifferences checks every tensor's gradient against central
// differences of the same function in float64, in which the step can be small.
func TestMethodsGradientByDifferences(t *testing.T) {
	for _, cfg := range allConfigs(t) {
		define := definitionOf(t, cfg.Method)
		params := scrambled(cfg)
		_, grad, err := newGraph(t, cfg).gradient(params, bumpy)
		require.NoErrorf(t, err, "%+v", cfg)

		p := named(cfg, params)
		loss := func() float64 {
			var sum float64
			for i := range cfg.Length * cfg.Dim {
				x := define(cfg, p, i/cfg.Dim, i%cfg.Dim)
				sum += (1+float64(i%11)/3)*math.Sin(x) + x*x/2
			}
			return sum
		}

		for _, part := range cfg.Tensors() {
			dir := make([]float32, part.Size())
			gauss.New(4, part.Name).Fill(dir, 1)
			const h = 1e-6
			at := func(h float64) float64 {
				kept := slices.Clone(p[part.Name])
				for i := range dir {
					p[part.Name][i] += h * float64(dir[i])
				}
				v := loss()
				p[part.Name] = kept
				return v
			}

			got := (at(h) - at(-h)) / (2 * h)
			var want, size float64
			for i := range dir {
				g := float64(grad[part.Offset+i])
				want += float64(dir[i]) * g
				size += math.Abs(float64(dir[i]) * g)
			}
			assert.InDeltaf(t, want, got, 1e-4*size+1e-5, "%+v: %s", cfg, part.Name)
		}
	}
}

// TestProbeHasNoGradientBelowZero: a negative entry of Σ does not contribute.
func TestProbeHasNoGradientBelowZero(t *testing.T) {
	cfg := Config{Method: "svd", Dim: 6, Length: 4, Bottleneck: 4}
	params := scrambled(cfg)
	_, grad, err := newGraph(t, cfg).gradient(params, bumpy)
	require.NoError(t, err)
	for k, part := 0, cfg.Tensors()[1]; k < 4; k++ {
		g := grad[part.Offset+k]
		assert.Equalf(t, g != 0, params[part.Offset+k] > 0,
			"entry %d of Σ is %v and has gradient %v", k, params[part.Offset+k], g)
	}

	got, err := ProbeOf(cfg, params)
	want := (Probe{Positive: 2, Negative: 2, Rank: 2})
	require.NoError(t, err)
	assert.Equal(t, want, got)

	_, err = ProbeOf(dpt(3, 2, 4), nil)
	assert.Error(t, err, "a probe of dpt")
}

func TestMethodsDeterminism(t *testing.T) {
	for _, m := range Methods {
		cfg := sized(m, 64, 20, DefaultBottleneck(m.Name, 64, 20))
		params := initial(cfg, 5, 0.3)
		first := newGraph(t, cfg)
		_, want, err := first.gradient(params, bumpy)
		require.NoError(t, err)
		for _, g := range []*Graph{first, newGraph(t, cfg)} {
			_, _, err := g.gradient(initial(cfg, 9, 2), bumpy)
			require.NoError(t, err)
			_, got, err := g.gradient(params, bumpy)
			require.NoErrorf(t, err, "%+v", cfg)
			assert.Equalf(t, want, got, "%+v: the gradient differs", cfg)
		}
	}
}

// The order of gorgonia.Mul's sums depends on memory alignment. Workers would disagree only now and
// then, so comparing results would not reliably find it.
func TestMethodsAvoidBLAS(t *testing.T) {
	for _, m := range Methods {
		graph := newGraph(t, sized(m, 64, 20, DefaultBottleneck(m.Name, 64, 20)))
		for _, node := range slices.Concat(graph.embed.order, graph.backward.order) {
			require.NotEqualf(t, "gorgonia.linAlgBinOp", fmt.Sprintf("%T", node.Op()),
				"method %s uses gorgonia.Mul; use builder.mul instead", m.Name)
		}
	}
}

// TestTrainableParameters compares the sizes with the papers' tables for prompts
// of 100 and of 10 tokens; the tables truncate to thousands.
func TestTrainableParameters(t *testing.T) {
	for _, c := range []struct {
		method      string
		dim, length int
		want        int
	}{
		{"dpt", 512, 100, 6_120}, {"dpt", 768, 100, 8_680}, {"dpt", 1024, 100, 11_240},
		{"pt", 512, 100, 51_200}, {"pt", 768, 100, 76_800}, {"pt", 1024, 100, 102_400},
		{"respt", 512, 100, 462_736}, {"respt", 768, 100, 693_904}, {"respt", 1024, 100, 925_072},
		{"respt", 512, 10, 416_656}, {"respt", 768, 10, 624_784}, {"respt", 1024, 10, 832_912},
		{"svd", 768, 100, 768*100 + 100 + 100*100},
	} {
		cfg := Config{
			Method:     c.method,
			Dim:        c.dim,
			Length:     c.length,
			Bottleneck: DefaultBottleneck(c.method, c.dim, c.length),
		}
		require.NoError(t, cfg.Validate())
		assert.Equal(t, c.want, cfg.Size())
	}
}

func TestMethodsRefuse(t *testing.T) {
	for want, bad := range map[string]Config{
		`unknown method "lora", want one of ` + strings.Join(Names(), ", "): {
			Method:     "lora",
			Dim:        1,
			Length:     1,
			Bottleneck: 1,
		},
		"bottleneck is 3, want 0: method pt has none": {Method: "pt", Dim: 2, Length: 2, Bottleneck: 3},
		"bottleneck is 0, want a number from 1":       {Method: "respt", Dim: 2, Length: 2},
		"bottleneck is 4, want at most 3":             {Method: "svd", Dim: 3, Length: 9, Bottleneck: 4},
		"has more than":                               {Method: "pt", Dim: 1 << 20, Length: 1 << 20},
	} {
		_, err := NewGraph(bad)
		assert.ErrorContains(t, err, want)
	}

	for want, s := range map[string]Initializer{
		"want one positive":                  {Seed: 1},
		"uniform range is ±0.5, want one":    {Std: 1, Uniform: 0.5},
		"standard deviation is NaN":          {Std: math.NaN()},
		"initial embeddings have 3 elements": {Std: 1, Embeddings: make([]float32, 3)},
	} {
		_, err := (Config{Method: "pt", Dim: 2, Length: 2}).Init(s)
		assert.ErrorContains(t, err, want)
	}

	_, err := (Config{Method: "svd", Dim: 2, Length: 2, Bottleneck: 2}).Init(Initializer{
		Std:        1,
		Embeddings: make([]float32, 4),
	})
	assert.Error(t, err, "the rank probe starts from rows")
}

func TestDetect(t *testing.T) {
	for _, cfg := range slices.Concat(sizes, allConfigs(t)) {
		tensors := map[string][]int{}
		for _, part := range cfg.Tensors() {
			tensors[part.Name] = part.Shape
		}
		got, ok := Detect("", cfg.Dim, cfg.Length, tensors)
		assert.Truef(t, ok, "(%v)", ok)
		assert.Equal(t, cfg, got)

		tensors["more"] = []int{1}
		got, ok = Detect("", cfg.Dim, cfg.Length, tensors)
		assert.Falsef(t, ok, "%+v with one tensor more is detected as %+v", cfg, got)
	}

	_, ok := Detect("", 3, 2, map[string][]int{"A": {3}, "B": {1, 2}})
	assert.False(t, ok, "A of one dimension is detected")
}

// TestInitUniform pins the uniform initialization and checks its range.
func TestInitUniform(t *testing.T) {
	params, err := dpt(64, 10, 100).Init(Initializer{Seed: 1, Uniform: 0.5})
	require.NoError(t, err)
	var low, high, sum float64
	for _, v := range params {
		low = min(low, float64(v))
		high = max(high, float64(v))
		sum += float64(v)
	}

	assert.GreaterOrEqual(t, low, -0.5)
	assert.LessOrEqual(t, low, -0.49)
	assert.LessOrEqual(t, high, 0.5)
	assert.GreaterOrEqual(t, high, 0.49)
	assert.LessOrEqual(t, math.Abs(sum/float64(len(params))), 0.03)
	assert.Equal(t, "[-0.39921844 -0.070817016 -0.22533284]", fmt.Sprint(params[:3]))
}

func TestInitResidual(t *testing.T) {
	cfg := Config{Method: "respt", Dim: 16, Length: 2, Bottleneck: 25}
	rows := make([]float32, 32)
	gauss.New(1, "rows").Fill(rows, 3)
	params, err := cfg.Init(Initializer{Seed: 1, Std: 1, Embeddings: rows})
	require.NoError(t, err)
	p := named(cfg, params)
	assert.Equal(t, rows, params[:32], "the rows are not those given")

	for name, bound := range map[string]float64{
		"mlp.down.weight": 0.25,
		"mlp.down.bias":   0.25,
		"mlp.up.weight":   0.2,
		"mlp.up.bias":     0.2,
	} {
		least := slices.Min(p[name])
		limit := slices.Max(p[name])
		assert.GreaterOrEqual(t, least, -bound, name)
		assert.LessOrEqual(t, limit, bound, name)
		assert.GreaterOrEqual(t, limit-least, bound, name)
	}

	for i := range 16 {
		require.Equal(t, 1.0, p["mlp.norm.weight"][i], "the norm does not start at 1 and 0")
		require.Zero(t, p["mlp.norm.bias"][i], "the norm does not start at 1 and 0")
	}
}

func TestInitProbeIsPositive(t *testing.T) {
	cfg := Config{Method: "svd", Dim: 64, Length: 50, Bottleneck: 50}
	got, err := ProbeOf(cfg, initial(cfg, 1, 1))
	want := (Probe{Positive: 50, Rank: 50})
	require.NoError(t, err)
	assert.Equal(t, want, got)
}

// TestInitFactors checks that dpt is initialized with the best low-rank approximation.
func TestInitFactors(t *testing.T) {
	const e, c = 12, 7
	low := dpt(e, 3, c)
	exact, err := Embeddings(low, initial(low, 8, 1))
	require.NoError(t, err)
	full := make([]float32, c*e)
	gauss.New(2, "rows").Fill(full, 1)

	_, values, _ := linalg.SVD(full, c, e)
	for _, tc := range []struct {
		name string
		cfg  Config
		rows []float32
		want float64 // error of the best approximation
	}{
		{"of lower rank", dpt(e, 5, c), exact, 0},
		{"of the rank", low, exact, 0},
		{"of full rank", dpt(e, 4, c), full,
			math.Sqrt(values[4]*values[4] + values[5]*values[5] + values[6]*values[6])},
		{"more inner dimensions than rows", dpt(e, 9, c), full, 0},
	} {
		params, err := tc.cfg.Init(Initializer{Seed: 1, Std: 1, Embeddings: tc.rows})
		require.NoError(t, err)
		got, err := Embeddings(tc.cfg, params)
		require.NoError(t, err)
		var sum float64
		for i := range got {
			d := float64(got[i]) - float64(tc.rows[i])
			sum += d * d
		}
		assert.InDelta(t, tc.want, math.Sqrt(sum), 1e-5, tc.name)

		// Every row of B must be nonzero, so that all of A receives a gradient.
		for k := range tc.cfg.Bottleneck {
			if row := params[e*tc.cfg.Bottleneck+k*c:][:c]; slices.Max(row) == 0 {
				assert.NotZerof(t, slices.Min(row), "%s: row %d of B is zero", tc.name, k)
			}
		}
	}
}
