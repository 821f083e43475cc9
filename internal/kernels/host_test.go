//go:build cgo && unix && (amd64 || arm64)

// These tests are external, because a test inside the package would make Go compile all C kernels a
// second time, which takes most of a minute.
package kernels_test

import (
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/kernels"
)

func generate[T any](n int, next func() T) []T {
	values := make([]T, n)
	for i := range values {
		values[i] = next()
	}
	return values
}

// inputs generates the arguments of the loops.
type inputs struct{ *rand.Rand }

func (in inputs) integer() int32  { return int32(in.Uint32()) }
func (in inputs) normal() float32 { return float32(in.NormFloat64()) }

// anyFloat has any exponent, and often trailing zeros, which make ties.
func (in inputs) anyFloat() float32 { return math.Float32frombits(in.Uint32() &^ (1<<in.IntN(24) - 1)) }

// inRange has any magnitude below 2^30.
func (in inputs) inRange() float32 {
	for {
		if v := in.anyFloat(); math.Abs(float64(v)) < 1<<30 {
			return v
		}
	}
}

// word has runs of equal bits at both ends, which make carries and ties.
func (in inputs) word() uint64 {
	return uint64(int64(in.Uint64()<<in.IntN(65))>>in.IntN(64)) ^ in.Uint64N(2)
}

// loopCases returns each loop's results for n elements.
var loopCases = map[string]func(l kernels.Loops, in inputs, n int) []any{
	"AllFinite": func(l kernels.Loops, in inputs, n int) []any { return []any{l.AllFinite(generate(n, in.anyFloat))} },
	"Largest":   func(l kernels.Loops, in inputs, n int) []any { return []any{l.Largest(generate(n, in.anyFloat))} },
	"SumSquares": func(l kernels.Loops, in inputs, n int) []any {
		// Few bits and a range of 2^60 in the squares make ties.
		sparse := func() float32 { return float32(math.Ldexp(float64(in.IntN(8)), -in.IntN(30))) }
		wide := func() float32 { return in.normal() * sparse() }
		var sums []any
		for _, next := range []func() float32{in.normal, in.anyFloat, sparse, wide} {
			sums = append(sums, l.SumSquares(generate(37*n, next)))
		}
		return sums
	},
	"DividePair": func(l kernels.Loops, in inputs, n int) []any {
		a, b := generate(n, in.inRange), generate(n, in.inRange)
		for i := 0; i < n; i += 7 {
			b[i] = -a[i]
		}
		both, one := make([]float32, n), make([]float32, n)
		l.DividePair(both, a, b, float64(1+n%3))
		l.DividePair(one, a, nil, float64(1+n%3))
		return []any{both, one}
	},
	"RoundFixed": func(l kernels.Loops, in inputs, n int) []any {
		words := make([]uint64, 2*(n+n%2*100))
		scale := float32(math.Ldexp(1, n*5/6-100))
		for range 3 {
			kernels.Portable{}.AddFixed(words, generate(len(words)/2, func() float32 { return scale * in.normal() }))
		}
		l.RoundFixed(words, uint8(n%14))
		return []any{words}
	},
	"Scale": func(l kernels.Loops, in inputs, n int) []any {
		x := generate(n, in.normal)
		l.Scale(x, in.Float32())
		return []any{x}
	},
	"AdamW": func(l kernels.Loops, in inputs, n int) []any {
		params, first, second := generate(n, in.normal), generate(n, in.normal), generate(n, in.Float32)
		l.AdamW(params, first, second, generate(n, in.anyFloat), kernels.AdamWScalars{
			Decay: 0.99, Weight1: 0.1, Weight2: 0.001, Beta2: 0.999, StepSize: -0.3, Root2: 0.7, Epsilon: 1e-4,
		})
		return []any{params, first, second}
	},
	"AddFixed": func(l kernels.Loops, in inputs, n int) []any {
		words := generate(2*n, in.word)
		largest, overflow := l.AddFixed(words, generate(n, in.anyFloat))
		return []any{words, largest, overflow}
	},
	"DivideFixed": func(l kernels.Loops, in inputs, n int) []any {
		quotients := make([]float32, n)
		l.DivideFixed(quotients, generate(2*n, in.word), float64(1+n%3))
		return []any{quotients}
	},
	"AddColumns": func(l kernels.Loops, in inputs, n int) []any {
		sum := generate(n, in.integer)
		l.AddColumns(sum, generate(5*n, in.integer), generate(n%5, in.integer))
		return []any{sum}
	},
	"DotColumns": func(l kernels.Loops, in inputs, n int) []any {
		dots := generate(n%5, in.Int64)
		l.DotColumns(dots, generate(5*(n+3), in.integer), n+3, generate(n, in.integer))
		return []any{dots}
	},
	"Orthogonalize": func(l kernels.Loops, in inputs, n int) []any {
		// Zeros of both signs make some pairs orthogonal from the start.
		sparse := func() float64 { return in.NormFloat64() * float64(in.IntN(3)) }
		rows, cols := 1+n%7, 2+n%5
		stack := generate(n%11*rows*cols, sparse)
		l.Orthogonalize(stack, rows, cols, cols-n%2)
		return []any{stack}
	},
	"Transpose": func(l kernels.Loops, in inputs, n int) []any {
		rows, cols := n%37, n%19
		dst := make([]float32, rows*cols+1) // The last element must remain zero.
		l.Transpose(dst, generate(rows*cols, in.normal), rows, cols)
		return []any{dst}
	},
}

func TestNativeLoopsMatchPortable(t *testing.T) {
	for name, run := range loopCases {
		t.Run(name, func(t *testing.T) {
			for n := range 150 {
				// The text distinguishes all values, including the sign of zero, but not NaNs.
				results := func(l kernels.Loops) string {
					return fmt.Sprint(run(l, inputs{rand.New(rand.NewPCG(1, uint64(n)))}, n))
				}
				want := results(kernels.Portable{})
				for i, table := range kernels.Tables() {
					require.Equal(t, want, results(kernels.Native(table)), "table %d, %d elements", i, n)
				}
			}
		})
	}
}

func TestFixedToFloat64RoundsOnce(t *testing.T) {
	in := inputs{rand.New(rand.NewPCG(1, 2))}
	for range 50_000 {
		low, high := in.word(), in.word()
		units := new(big.Int).Lsh(big.NewInt(int64(high)), 64)
		want, _ := units.Add(units, new(big.Int).SetUint64(low)).Float64()
		if got := kernels.FixedToFloat64(low, high) * 0x1p96; got != want {
			require.Equal(t, want, got, "%016x %016x", high, low)
		}
	}
}

func TestRoundFixedRoundsLikeFloats(t *testing.T) {
	in := inputs{rand.New(rand.NewPCG(1, 3))}
	for exponent := -70; exponent < 25; exponent++ {
		scale := float32(math.Ldexp(1, exponent))
		values := generate(1+in.IntN(kernels.RoundingBlock), func() float32 { return scale * in.normal() })
		bits := uint8(in.IntN(14))
		got, want := make([]uint64, 2*len(values)), make([]uint64, 2*len(values))

		kernels.Host.AddFixed(got, values)
		kernels.Host.RoundFixed(got, bits)
		kernels.RoundBlock(values, bits)
		kernels.Host.AddFixed(want, values)
		require.Equal(t, want, got, "2^%d", exponent)
	}
}
