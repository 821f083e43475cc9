//go:build gpu && cgo

package cuda

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
)

// The engine must find a batch-invariant plan for every kind of unstable algorithm, and Numerics
// must distinguish the plans.
func TestPlans(t *testing.T) {
	const rows = 300
	seen := map[string]string{}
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
				e := mustOpen(t, Options{BF16: bf16})
				p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), rows, 64, 264, normal)
				p.checkRows(t, e, rows)
				for _, m := range e.planner.plans {
					if m.minRows != c.want.minRows || m.maxRows != c.want.maxRows || m.native != c.want.native ||
						m.smallRows != c.want.smallRows {
						t.Errorf("%+v: got %d to %d rows per launch, native %v, another algorithm up to %d rows, "+
							"want %d to %d, %v, %d", m.shape, m.minRows, m.maxRows, m.native, m.smallRows,
							c.want.minRows, c.want.maxRows, c.want.native, c.want.smallRows)
					}
				}
				if other, ok := seen[e.Numerics()]; ok {
					t.Errorf("got numerics %q, the same as in case %s", e.Numerics(), other)
				}
				seen[e.Numerics()] = c.name
			}
		})
	}
}

// Disabling cuBLASLt selects the native kernels.
func TestWithoutCublasLt(t *testing.T) {
	emulated.Use(t)
	t.Setenv("DPT_LIBCUBLASLT", "none")
	for _, dtype := range emulated.DTypes() {
		e, err := open(Options{BF16: dtype == "bf16"})
		if err != nil {
			t.Fatal(err)
		}
		p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), 300, 64, 264, normal)
		p.checkRows(t, e, 300)
		if !strings.HasSuffix(e.Numerics(), "/native") {
			t.Errorf("got numerics %q, want the suffix /native", e.Numerics())
		}
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}
}

// An invalid DPT_LIBCUBLASLT is an error.
func TestMissingCublasLt(t *testing.T) {
	emulated.Use(t)
	t.Setenv("DPT_LIBCUBLASLT", "/nowhere/libcublasLt.so.13")
	if _, err := open(Options{}); err == nil || !strings.Contains(err.Error(), "DPT_LIBCUBLASLT: /nowhere") {
		t.Errorf("got %v, want an error about the missing library", err)
	}
}

// The emulated library is for CUDA 13, so a driver for CUDA 12 does not find it.
func TestUninstalledCublasLt(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Driver, Value: "12000"})
	for _, name := range []string{"DPT_LIBCUBLASLT", "PATH", "HOME", "VIRTUAL_ENV", "CONDA_PREFIX", "CUDA_HOME"} {
		t.Setenv(name, "")
	}
	var log strings.Builder
	e, err := open(Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	if e.planner.lt != nil {
		t.Skip("cuBLASLt is installed system-wide")
	}
	if !strings.Contains(log.String(), "install nvidia-cublas-cu12") {
		t.Errorf("got the log %q, want installation advice", &log)
	}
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
				if !reflect.DeepEqual(run(e), run(native)) || !e.planner.warned {
					t.Errorf("results are wrong or no warning was logged (warned: %v)", e.planner.warned)
				}
				for s, m := range e.planner.plans {
					if want := fault == "zero backward" && !s.transposed; m.native != want {
						t.Errorf("%v: got native %v, want %v", s, m.native, want)
					}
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
			if !errors.Is(err, c.want) || !strings.Contains(err.Error(), "LinearForward from 8 to 72") {
				t.Errorf("got %v, want %v and the op", err, c.want)
			}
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
		if !reflect.DeepEqual(got, want) || e.Numerics() != numerics {
			t.Errorf("fault %q: results or numerics differ: got %s, want %s", fault, e.Numerics(), numerics)
		}
		for s, m := range e.planner.plans {
			if (m.maxRows >= rows) != (fault == "") {
				t.Errorf("fault %q: %v launches up to %d rows", fault, s, m.maxRows)
			}
		}
	}
}
