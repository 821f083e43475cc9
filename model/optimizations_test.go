package model

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// Disabling an optimization must change only rounding.
func TestOptimizations(t *testing.T) {
	pairs := randomPairs(6, 100)
	pairs[2].Target = append(slices.Clone(pairs[2].Target), 5, 6, 7, 8, 9)
	var prompt []float32
	run := func(o Options) (Result, []float32) {
		o.Threads = 2
		b, err := Open(goldenDir, o)
		require.NoError(t, err)
		defer b.Close()
		if prompt == nil {
			prompt = randomPrompt(5, b.Dim())
		}
		res, grad, err := b.LossGrad(soft(prompt), pairs)
		require.NoError(t, err)
		return res, grad
	}

	want, wantGrad := run(Options{})
	cases := map[string]Options{
		"absorption":  {DisableAbsorption: true},
		"first layer": {DisableFirstLayer: true},
	}

	for name, o := range cases {
		got, grad := run(o)
		var diff, norm float64
		for i, g := range grad {
			diff += math.Pow(float64(g)-float64(wantGrad[i]), 2)
			norm += math.Pow(float64(wantGrad[i]), 2)
		}
		assert.LessOrEqualf(t, math.Abs(got.Loss-want.Loss), 1e-5*want.Loss, "without %s", name)
		assert.LessOrEqualf(t, diff, 1e-8*norm, "without %s", name)
	}
}

// holder is an engine that reports the memory that it holds.
type holder interface{ Memory() (blocks, bytes int) }

// TestSteadyStateStep checks that a repeated step allocates no Go or engine memory.
func TestSteadyStateStep(t *testing.T) {
	for _, dtype := range DTypes() {
		o := Options{DType: dtype, Threads: 2, MaxMemory: 1 << 20}
		if o.Check() != nil {
			continue // this build's engines lack it
		}

		b, err := Open(tinyModel, o)
		require.NoError(t, err)
		defer b.Close()

		pairs := randomPairs(12, b.VocabSize())
		prompt := randomPrompt(20, b.Dim())
		microBatches := [][]Pair{pairs}
		losses := [][]float64{make([]float64, len(pairs))}
		grads := make([][]float32, 1)

		step := func() {
			require.NoError(t, b.net.LossGrads(soft(prompt), microBatches, losses, grads))
		}

		for range 3 {
			step()
		}

		held := func() [2]int {
			h, ok := b.eng.(holder)
			if !ok {
				return [2]int{}
			}
			blocks, bytes := h.Memory()
			return [2]int{blocks, bytes}
		}

		before := held()
		if _, ok := b.eng.(holder); ok {
			assert.NotZero(t, before[1], "the engine reports no memory in use")
		}

		n := testutil.Allocations(step)
		assert.Zerof(t, n, "%s: a step allocates %v times", dtype, n)
		assert.Equalf(t, before, held(),
			"%s: the engine's blocks and bytes were %v before steps that had run before", dtype, before)
	}
}
