// Package enginetest is the conformance suite for engines. It tests every op against the float64
// reference on random ragged shapes, and checks the contract's determinism, memory and Numerics
// guarantees.
package enginetest

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
)

// Tolerance is the maximum error, relative to the larger of 1 and the reference result's largest
// magnitude.
type Tolerance float64

// Run checks the engine that open returns, which it closes.
func Run(t *testing.T, open func(threads int) engine.Engine, tol Tolerance) {
	s := &suite{open: open, tol: float64(tol)}
	t.Run("rows", s.rowOps)
	t.Run("attention", s.attention)
	t.Run("shared attention", s.sharedAttention)
	t.Run("move", s.move)
	t.Run("argmax", s.argmax)
	t.Run("candidates", s.candidates)
	t.Run("extreme draws", s.extremeDraws)
	t.Run("choices", s.choicesLikeTheReference)
	t.Run("workspace", s.workspace)
	t.Run("grouped attention", s.groupedAttention)
	t.Run("head norms", s.headNorms)
	t.Run("numerics", s.numerics)
	if _, ok := s.engine(t, 1).(engine.Trainer); ok {
		t.Run("training", s.training)
	}
}

type suite struct {
	open func(threads int) engine.Engine
	tol  float64
}

func (s *suite) engine(t *testing.T, threads int) engine.Engine {
	t.Helper()
	e := s.open(threads)
	t.Cleanup(func() {
		assert.NoError(t, e.Close())
	})
	return e
}

// reference returns the float64 reference engine.
func reference(t *testing.T) engine.Engine {
	e := portable.New[float64](1)
	t.Cleanup(func() { e.Close() })
	return e
}

// random returns n normal samples.
func random(r *rand.Rand, n int) []float32 {
	x := make([]float32, n)
	for i := range x {
		x[i] = float32(r.NormFloat64())
	}
	return x
}

// randomIDs returns n numbers in [0, limit).
func randomIDs(r *rand.Rand, n, limit int) []int32 {
	x := make([]int32, n)
	for i := range x {
		x[i] = int32(r.IntN(limit))
	}
	return x
}

func download(t *testing.T, e engine.Engine, x engine.Tensor) []float64 {
	t.Helper()
	out := make([]float64, x.Rows()*x.Cols())
	require.NoError(t, e.Download(out, x))
	return out
}

// upload makes a tensor of data.
func upload(e engine.Engine, ws engine.Workspace, p engine.Precision, data []float32, rows, cols int) engine.Tensor {
	x := ws.Tensor(p, rows, cols)
	e.Upload(x, data)
	return x
}

// placement is the offset of operands inside a larger, shifted tensor. It must not affect results.
// The zero value allocates each operand separately.
type placement struct{ row, col int }

// upload stores data at the placement, surrounded by NaNs.
func (at placement) upload(
	e engine.Engine,
	ws engine.Workspace,
	p engine.Precision,
	data []float32,
	rows, cols int,
) engine.Tensor {
	if at == (placement{}) {
		return upload(e, ws, p, data, rows, cols)
	}
	around := make([]float32, (rows+at.row+1)*(cols+at.col+1))
	for i := range around {
		around[i] = float32(math.NaN())
	}
	ws.Tensor(engine.Wide, 1, at.col) // This shifts the address of the next tensor.
	outer := upload(e, ws, p, around, rows+at.row+1, cols+at.col+1)
	x := ws.View(outer, at.row, rows, at.col, cols)
	e.Upload(x, data)
	return x
}

// placements lists the nonzero placements to test.
var placements = []placement{{row: 1, col: 1}, {row: 2, col: 3}, {row: 5, col: 6}}

var nans = slices.Repeat([]float32{float32(math.NaN())}, 256*256)

// dirty fills the free memory of ws with NaNs.
func dirty(e engine.Engine, ws engine.Workspace) {
	mark := ws.Mark()
	for _, p := range []engine.Precision{engine.Wide, engine.Narrow, engine.Wide, engine.Narrow} {
		e.Upload(ws.Tensor(p, 256, 256), nans)
	}
	ws.Release(mark)
}

// compare checks that got is within the tolerance of want.
func (s *suite) compare(t *testing.T, what string, got, want []float64) {
	t.Helper()
	scale := 1.0
	for _, w := range want {
		scale = max(scale, math.Abs(w))
	}
	for i, w := range want {
		if d := math.Abs(got[i] - w); !(d <= s.tol*scale) {
			assert.Failf(t, what, "element %d is %g, want %g within %g", i, got[i], w, s.tol*scale)
			return
		}
	}
}

// checkIdentical checks that got and want are bitwise identical.
func checkIdentical(t *testing.T, what string, got, want []float64) {
	t.Helper()
	assert.Truef(t,
		slices.EqualFunc(got, want, func(a, b float64) bool { return math.Float64bits(a) == math.Float64bits(b) }),
		"%s: not bitwise identical", what)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(fmt.Sprintf("enginetest: %v", err))
	}
	return v
}
