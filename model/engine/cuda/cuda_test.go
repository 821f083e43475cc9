//go:build gpu && cgo

package cuda

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/internal/enginetest"
)

// The tolerances are those of package cpu, which rounds the same operands and results.
const (
	tolF32  enginetest.Tolerance = 1e-5
	tolBF16 enginetest.Tolerance = 2e-2
)

// TestMain keeps a real GPU open: without that, each test would start and end its context, which
// takes longer than most tests.
func TestMain(m *testing.M) {
	if os.Getenv("DPT_TEST_GPU") == "1" {
		if _, err := driver.Open(0); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}

// mustOpen opens an engine for the test, which closes it.
func mustOpen(t testing.TB, opt Options) *Engine {
	t.Helper()
	emulated.Use(t)
	e, err := open(opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return e
}

// eachType runs f with an engine of each dtype.
func eachType(t *testing.T, f func(t *testing.T, e *Engine)) {
	for _, b := range []bool{false, true} {
		e := mustOpen(t, Options{BF16: b})
		t.Run(e.dtype(), func(t *testing.T) { f(t, e) })
	}
}

func normal(r *rand.Rand, n int) []float32 {
	x := make([]float32, n)
	for i := range x {
		x[i] = float32(r.NormFloat64())
	}
	return x
}

func TestConformance(t *testing.T) {
	emulated.Use(t)
	for _, c := range []struct {
		name string
		opt  Options
		tol  enginetest.Tolerance
	}{{"f32", Options{}, tolF32}, {"bf16", Options{BF16: true}, tolBF16}} {
		t.Run(c.name, func(t *testing.T) {
			enginetest.Run(t, func(int) engine.Engine {
				e, err := New(c.opt)
				if err != nil {
					t.Fatal(err)
				}
				return e
			}, c.tol)
		})
	}
}
