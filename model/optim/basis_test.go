package optim

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gonum.org/v1/gonum/mat"
)

// skewedState returns a state whose moments have scales that span a factor of ten. Its groups are a
// tall factor, a vector and a wide factor.
func skewedState(t *testing.T, c Config) (*State, []Group) {
	groups := []Group{{Size: 64 * 4, LR: 1, FactorCols: 4}, {Size: 8, LR: 1}, {Size: 4 * 64, LR: 1, FactorCols: 64}}
	s := NewState(make([]float32, 520), c.MuonParams(groups))
	for step := range 5 {
		grad := normal(fmt.Sprint("grad", step), 520)
		for i := range 64 {
			grad[4*i] = 10*grad[4*i] + 5*grad[4*i+1]
			grad[264+i] = 10*grad[264+i] + 5*grad[264+64+i]
		}
		_, err := c.Update(s, grad, 1, groups...)
		require.NoError(t, err)
	}
	return s, groups
}

func TestMuonBasisWhitensTheMomentum(t *testing.T) {
	c := newMuon(1)
	s, groups := skewedState(t, c)
	whitened := slices.Clone(s.M)
	c.Basis(s, groups).Whiten(whitened, whitened)

	assert.Greater(t, mat.Cond(dense(64, 4, s.M[:256]), 2), 10.0, "the tall momentum")
	assert.InDelta(t, 1, mat.Cond(dense(64, 4, whitened[:256]), 2), 0.01, "the whitened tall momentum")
	assert.InDelta(t, 1, mat.Cond(dense(4, 64, whitened[264:]), 2), 0.01, "the whitened wide momentum")
}

func TestAdamWBasisEqualizesTheSecondMoments(t *testing.T) {
	c := NewAdamW(1, 0)
	s, groups := skewedState(t, c)
	roots := make([]float32, len(s.V))
	for i, v := range s.V {
		roots[i] = float32(math.Sqrt(float64(v)))
	}
	assert.Greater(t, slices.Max(roots[:256])/slices.Min(roots[:256]), float32(10))

	c.Basis(s, groups).Whiten(roots, roots)
	assert.InDelta(t, 1, slices.Max(roots[:256])/slices.Min(roots[:256]), 0.05)
}

func TestRestoreInvertsWhiten(t *testing.T) {
	for _, c := range []Config{newMuon(1), NewAdamW(1, 0)} {
		s, groups := skewedState(t, c)
		want := normal("next", len(s.Params))
		got := slices.Clone(want)
		basis := c.Basis(s, groups)

		basis.Whiten(got, got)
		assert.NotEqual(t, want[256:264], got[256:264], "the vector must use AdamW's basis")
		basis.Restore(got)
		assert.InDeltaSlice(t, want, got, 1e-5, c.Optimizer)
	}
}

func TestBasisOfInitialStateChangesNothing(t *testing.T) {
	groups := []Group{{Size: 32, FactorCols: 4}, {Size: 8}}
	c := newMuon(1)
	want := normal("grad", 40)
	got := slices.Clone(want)
	c.Basis(NewState(make([]float32, 40), 32), groups).Whiten(got, got)
	assert.Equal(t, want, got)
}

// A direction that has had no gradient must not be amplified beyond the accumulator's range.
func TestWhiteningIsBounded(t *testing.T) {
	groups := []Group{{Size: 32, FactorCols: 4}, {Size: 8}}
	s := NewState(make([]float32, 40), 32)
	s.M[0] = 1
	s.V[0] = 1

	grad := slices.Repeat([]float32{1}, 40)
	newMuon(1).Basis(s, groups).Whiten(grad, grad)
	assert.InDelta(t, 100, slices.Max(grad[:32]), 1e-3, "Muon")
	assert.InDelta(t, 100, slices.Max(grad[32:]), 1e-3, "AdamW")
}
