//go:build gpu && cgo

package cuda

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
)

// The engine must find a batch-invariant plan for every kind of unstable algorithm, and Numerics
// must distinguish exactly the plans whose results differ.
func TestPlans(t *testing.T) {
	const rows = 300
	resultsOf := map[string][][]float32{}
	for _, c := range []struct {
		name        string
		unstable    string // number of unstable algorithms, and their mode
		instability string
		want        matmulPlan
	}{
		{"all are batch invariant", "0", "0", matmulPlan{minRows: 1, maxRows: trialRows, smallRows: smallRows}},
		{"the first differs for small batches", "1", "0", matmulPlan{minRows: fewRows, maxRows: trialRows}},
		{"the first two depend on the row count", "2", "1", matmulPlan{minRows: 1, maxRows: trialRows}},
		{"all depend on the row count", "3", "1", matmulPlan{minRows: fixedRows, maxRows: fixedRows}},
		{"all depend on the row position", "3", "2", matmulPlan{native: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: emulated.Unstable, Value: c.unstable},
				emulated.Setting{Name: emulated.Instability, Value: c.instability})
			for _, bf16 := range []bool{false, true} {
				var log strings.Builder
				e := mustOpen(t, Options{BF16: bf16, Logger: slog.New(slog.NewTextHandler(&log, nil))})
				p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), rows, 64, 264, normal)
				p.checkRows(t, e, rows)
				assert.Equal(t, c.want.minRows > 1, strings.Contains(log.String(), "padding small"), log.String())

				for _, m := range e.planner.plans {
					assert.Equalf(t, c.want.minRows, m.minRows, "%+v", m.shape)
					assert.Equalf(t, c.want.maxRows, m.maxRows, "%+v", m.shape)
					assert.Equalf(t, c.want.native, m.native, "%+v", m.shape)
					assert.Equalf(t, c.want.smallRows, m.smallRows, "%+v", m.shape)
				}

				got := p.run(t, e, 0, rows, 0)
				for class, results := range resultsOf {
					assert.Equal(t, class == e.Numerics(), slices.EqualFunc(results, got, slices.Equal), class)
				}
				resultsOf[e.Numerics()] = got
			}
		})
	}
}

func TestWorkspace(t *testing.T) {
	for _, c := range []struct {
		capability string
		neededMiB  int
		native     bool
	}{{"90", 32, false}, {"80", 4, false}, {"80", 5, true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: emulated.Capability, Value: c.capability},
				emulated.Setting{Name: emulated.Workspace, Value: fmt.Sprint(c.neededMiB << 20)})
			var log strings.Builder
			e := mustOpen(t, Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
			p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), 300, 64, 264, normal)
			p.checkRows(t, e, 300)

			for _, m := range e.planner.plans {
				assert.Equal(t, c.native, m.native, m.shape)
			}
			assert.Equal(t, c.native, strings.Contains(log.String(), `WARN msg="using slower native`), log.String())
			assert.Equal(t, c.native, strings.HasSuffix(e.Name(), "native for 2 of 2 shapes"), e.Name())
		})
	}
}

// Engines share a class exactly if their results are bitwise identical, whichever library they have.
func TestNumericsDescribeResults(t *testing.T) {
	classOf := func(settings ...emulated.Setting) string {
		emulated.Use(t, settings...)
		e := mustOpen(t, Options{})
		newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), 1, 64, 264, normal)
		return e.Numerics()
	}
	older := classOf(emulated.Setting{Name: emulated.LtVersion, Value: "120902"})
	newer := classOf(emulated.Setting{Name: emulated.LtVersion, Value: "130100"})
	assert.Equal(t, older, newer)

	unsuitable := classOf(emulated.Setting{Name: emulated.Workspace, Value: "1000000000"})
	missing := classOf(emulated.Setting{Name: "DPT_LIBCUBLASLT", Value: "none"})
	assert.Equal(t, missing, unsuitable, "both use the native kernels")
}

// A lack of memory is transient, so it must not select the native kernels and their class.
func TestCublasLtWithoutMemory(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.MatmulFault, Value: "no handle"})
	_, err := New(Options{})
	assert.ErrorIs(t, err, engine.ErrOutOfMemory)
}

// Disabling cuBLASLt selects the native kernels.
func TestWithoutCublasLt(t *testing.T) {
	emulated.Use(t)
	t.Setenv("DPT_LIBCUBLASLT", "none")
	for _, dtype := range emulated.DTypes() {
		e, err := open(Options{BF16: dtype == "bf16"})
		require.NoError(t, err)
		p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), 300, 64, 264, normal)
		p.checkRows(t, e, 300)
		assert.Regexp(t, "/native$", e.Name())
		assert.NoError(t, e.Close())
	}
}

// An invalid DPT_LIBCUBLASLT is an error.
func TestMissingCublasLt(t *testing.T) {
	emulated.Use(t)
	t.Setenv("DPT_LIBCUBLASLT", "/nowhere/libcublasLt.so.13")
	_, err := open(Options{})
	assert.ErrorContains(t, err, "DPT_LIBCUBLASLT: /nowhere", "want an error about the missing library")
}

// The emulated library is for CUDA 13, so a driver for CUDA 12 does not find it.
func TestUninstalledCublasLt(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Driver, Value: "12000"})
	for _, name := range []string{"DPT_LIBCUBLASLT", "PATH", "HOME", "VIRTUAL_ENV", "CONDA_PREFIX", "CUDA_HOME"} {
		t.Setenv(name, "")
	}

	var log strings.Builder
	e, err := open(Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, err)
	defer e.Close()

	if e.planner.lt != nil {
		t.Skip("cuBLASLt is installed system-wide")
	}
	assert.Contains(t, log.String(), "install nvidia-cublas-cu12", "want installation advice")
}

// An algorithm that returns zeros is batch invariant, so only the integer matmul detects it.
func TestIncorrectAlgorithmsAreAvoided(t *testing.T) {
	for _, fault := range []string{"zero backward", "zero first"} {
		t.Run(fault, func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: emulated.MatmulFault, Value: fault})
			eachType(t, func(t *testing.T, e *Engine) {
				run := func(e *Engine) [][]float32 {
					p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), 9, 16, 24, integers)
					return p.run(t, e, 0, 9, 0)
				}
				native := mustOpen(t, Options{BF16: e.bf16})
				native.FreezeNumerics()
				assert.Equal(t, run(native), run(e), "results are wrong or no warning was logged")
				assert.Truef(t, e.planner.warned,
					"results are wrong or no warning was logged (warned: %v)", e.planner.warned)

				for s, m := range e.planner.plans {
					assert.Equalf(t, fault == "zero backward" && !s.transposed, m.native, "%v", s)
				}
			})
		})
	}
}

func TestTrialErrors(t *testing.T) {
	for _, c := range []struct {
		name, value string
		frozen      bool
		want        error
	}{
		{emulated.MatmulFault, "out of memory", false, engine.ErrOutOfMemory},
		{emulated.DisabledKernel, "matmul_f32_64", true, errInexact},
		{emulated.DisabledKernel, "matmul_f32_128", true, errInexact},
		{emulated.DisabledKernel, "digest_rows", false, errInexact},
	} {
		t.Run(c.value, func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: c.name, Value: c.value})
			e := mustOpen(t, Options{})
			e.planner.frozen = c.frozen
			_, err := e.NewLinear(engine.LinearSpec{In: 8, Weights: [][]float32{make([]float32, 8*72)}})
			require.ErrorIs(t, err, c.want)
			assert.ErrorContains(t, err, "LinearForward from 8 to 72")
		})
	}
}

// Launches grow only as far as they are verified. Neither that limit nor the SM count affects the
// results or the numerics class.
func TestLargeBatches(t *testing.T) {
	const rows = 1600
	var want [][]float32
	var numerics string
	for i, fault := range []string{"", "reject large", "reorder large"} {
		emulated.Use(t, emulated.Setting{Name: emulated.MatmulFault, Value: fault},
			emulated.Setting{Name: emulated.Multiprocessors, Value: fmt.Sprint(4 + 64*i)})
		e := mustOpen(t, Options{})
		p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), rows, 16, 24, normal)
		before := e.Numerics()
		got := p.run(t, e, 0, rows, 0)
		if i == 0 {
			want, numerics = got, before
		}
		assert.Equalf(t, want, got, "fault %q: results or numerics differ", fault)
		assert.Equalf(t, numerics, e.Numerics(), "fault %q: results or numerics differ", fault)

		for s, m := range e.planner.plans {
			assert.Equalf(t, fault == "", m.maxRows >= rows, "fault %q: %v launches up to %d rows", fault, s, m.maxRows)
		}
	}
}
