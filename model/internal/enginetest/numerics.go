package enginetest

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
)

// numericsRows is the operand height in the Numerics checks.
const numericsRows = 33

// numerics checks that Numerics names the engine and the dtype, and that neither threads nor ops
// change it.
func (s *suite) numerics(t *testing.T) {
	one := s.engine(t, 1)
	many := s.engine(t, 3)
	first, after := runRowOps(t, one)
	_, afterMany := runRowOps(t, many)

	name, dtype := cutNumerics(after)
	short, _, _ := strings.Cut(one.Name(), "/")
	assert.NotEmptyf(t, name, "numerics %q of engine %q", after, one.Name())
	assert.Equalf(t, short, name,
		"numerics %q of engine %q, want the engine's name before the first slash", after, one.Name())
	assert.Containsf(t, []string{"f32", "f64", "bf16"}, dtype, "the dtype of numerics %q", after)
	assert.Equal(t, after, afterMany, "the numerics depend on the threads")

	assert.Equal(t, after, one.Numerics(), "the numerics changed in a second call")

	again, _ := runRowOps(t, one)
	for i := range first {
		checkIdentical(t, "a result of equal numerics", again[i], first[i])
	}

	got := one.Numerics()
	assert.Equalf(t, after, got, "numerics %q after the same ops on the same weights again", got)
}

// Wrapper checks that a wrapping engine reports the inner engine's Numerics if and only if its
// results are identical, and always keeps the name and dtype.
func Wrapper(t *testing.T, wrap func(engine.Trainer) engine.Engine) {
	inner := portable.New[float32](1)
	wrapped := wrap(portable.New[float32](1))
	defer inner.Close()
	defer wrapped.Close()

	want, innerNumerics := runRowOps(t, inner)
	got, numerics := runRowOps(t, wrapped)
	same := slices.EqualFunc(got, want, func(a, b []float64) bool { return slices.Equal(a, b) })
	assert.Equalf(t, numerics == innerNumerics, same,
		"numerics %q and %q must be equal exactly if the results are", numerics, innerNumerics)

	name, dtype := cutNumerics(numerics)
	innerName, innerDType := cutNumerics(innerNumerics)
	assert.Equalf(t, innerName, name, "numerics %q around %q", numerics, innerNumerics)
	assert.Equalf(t, innerDType, dtype, "numerics %q around %q", numerics, innerNumerics)
}

// runRowOps runs every row op on fixed operands and returns the results and the engine's Numerics
// after that.
func runRowOps(t *testing.T, e engine.Engine) (results [][]float64, numerics string) {
	t.Helper()
	const seed = 4
	for _, o := range rowOps(rand.New(rand.NewPCG(seed, 0))) {
		in, ids := o.operands(rand.New(rand.NewPCG(seed, 1)), numericsRows)
		results = append(results, o.run(t, e, e.NewWorkspace(), placement{}, seed, in, ids, 0, numericsRows)...)
	}
	return results, e.Numerics()
}

// cutNumerics returns the first two parts of an engine's Numerics.
func cutNumerics(s string) (name, dtype string) {
	name, rest, _ := strings.Cut(s, "/")
	dtype, _, _ = strings.Cut(rest, "/")
	return name, dtype
}
