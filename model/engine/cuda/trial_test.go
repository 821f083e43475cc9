//go:build gpu && cgo

package cuda

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/dptune/dpt/model/engine/cuda/emulated"
)

// The engine must find a batch-invariant plan for every kind of unstable algorithm, and Numerics
// must distinguish the plans.
func TestMethods(t *testing.T) {
	const rows = 300
	seen := map[string]string{}
	for _, c := range []struct {
		name        string
		unstable    string // number of unstable algorithms, and their mode
		instability string
		want        matmulPlan
	}{
		{"all keep the bits", "0", "0", matmulPlan{least: 1, most: unlimited, smallRows: smallRows}},
		{"the first has other bits for few rows", "1", "0", matmulPlan{least: fewRows, most: unlimited}},
		{"the first two depend on the row count", "2", "1", matmulPlan{least: 1, most: unlimited}},
		{"all depend on the row count", "3", "1", matmulPlan{least: fixedRows, most: fixedRows}},
		{"all have other bits in each half of the rows", "3", "2", matmulPlan{own: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: emulated.Unstable, Value: c.unstable},
				emulated.Setting{Name: emulated.Instability, Value: c.instability})
			for _, bf16 := range []bool{false, true} {
				e := mustOpen(t, Options{BF16: bf16})
				p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), rows, 64, 264, normal)
				p.checkRows(t, e, rows)
				for _, m := range e.plans {
					if m.least != c.want.least || m.most != c.want.most || m.own != c.want.own ||
						m.smallRows != c.want.smallRows {
						t.Errorf("%+v: found %d to %d rows a launch, own kernels %v, another algorithm up to %d rows, "+
							"want %d to %d, %v, %d", m.shape, m.least, m.most, m.own, m.smallRows,
							c.want.least, c.want.most, c.want.own, c.want.smallRows)
					}
				}
				if other, ok := seen[e.Numerics()]; ok {
					t.Errorf("numerics %q, which are also those where %s", e.Numerics(), other)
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
	for _, bf16 := range []bool{false, true} {
		e, err := open(Options{BF16: bf16})
		if err != nil {
			t.Fatal(err)
		}
		p := newMatmuls(t, e, rand.New(rand.NewPCG(1, 2)), 300, 64, 264, normal)
		p.checkRows(t, e, 300)
		if !strings.HasSuffix(e.Numerics(), "/native") {
			t.Errorf("numerics %q, want native at the end", e.Numerics())
		}
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}
}

// A missing cuBLASLt is an error unless it was explicitly disabled.
func TestMissingCublasLt(t *testing.T) {
	emulated.Use(t)
	t.Setenv("DPT_LIBCUBLASLT", "/nowhere/libcublasLt.so.13")
	if _, err := open(Options{}); err == nil || !strings.Contains(err.Error(), "found no cublasLt") {
		t.Errorf("error %v, want one that says that there is no cublasLt", err)
	}
}
