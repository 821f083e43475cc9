package fixed

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// bigOf returns w as a big integer, in units of 2^-96.
func bigOf(w word) *big.Int {
	n := new(big.Int).Lsh(big.NewInt(int64(w.hi)), 64)
	return n.Add(n, new(big.Int).SetUint64(w.lo))
}

// bigUnits returns v in units of 2^-96, rounded to nearest even, by exact rationals.
func bigUnits(v float64) *big.Int {
	r := new(big.Rat).SetFloat64(v)
	r.Mul(r, new(big.Rat).SetInt(new(big.Int).Lsh(big.NewInt(1), fractionBits)))
	q, rest := new(big.Int).QuoRem(new(big.Int).Abs(r.Num()), r.Denom(), new(big.Int))
	if c := rest.Lsh(rest, 1).Cmp(r.Denom()); c > 0 || c == 0 && q.Bit(0) == 1 {
		q.Add(q, big.NewInt(1))
	}
	if r.Sign() < 0 {
		q.Neg(q)
	}
	return q
}

// bigFloat64 returns units·2^-96, rounded to the nearest float64.
func bigFloat64(units *big.Int) float64 {
	f := new(big.Float).SetPrec(200).SetInt(units)
	v, _ := f.SetMantExp(f, -fractionBits).Float64()
	return v
}

// randomFloat32 has any exponent below 2^30 and any sign, zeros and subnormals included.
func randomFloat32(rng *rand.Rand) float32 {
	for {
		v := math.Float32frombits(rng.Uint32())
		if math.Abs(float64(v)) < 1<<20 {
			return v
		}
	}
}

var interesting = []float64{
	0, math.Copysign(0, -1), 1, -1, 0.1, -0.1, 1<<30 - 64, -(1<<30 - 64), math.Pi,
	0x1p-72, -0x1p-72, 0x1.fffffep-73, 0x1.fffffep-74,
	0x1p-95, 0x1p-96, 0x1p-97, -0x1p-97, 0x1.8p-96, 0x1.8p-97, -0x1.8p-96,
	0x1.000002p-97, 0x1p-98, 0x1.fffffep-98, 0x1p-126, 0x1p-149, -0x1p-149,
	0x1.fffffep29, 0x1p-32, 0x1.000002p-32, 0x1.fffffep-33,
}

// mergeFrom adds b, which must have the same length, to a. On an *OverflowError, a is unchanged.
func (a *Accumulator) mergeFrom(b *Accumulator) error {
	if len(a.words) != len(b.words) {
		return fmt.Errorf("merge accumulators: %d elements into %d", len(b.words), len(a.words))
	}

	for i, x := range b.words {
		if _, o := a.words[i].plus(x); o>>63 != 0 {
			return &OverflowError{Index: i}
		}
	}

	for i, x := range b.words {
		a.words[i], _ = a.words[i].plus(x)
	}
	return nil
}

func TestAddRoundsOnceToTheUnit(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	values := make([]float32, 0, 5000)
	for _, v := range interesting {
		values = append(values, float32(v))
	}

	for len(values) < cap(values) {
		values = append(values, randomFloat32(rng))
	}

	a := NewAccumulator(len(values))
	require.NoError(t, a.Add(0, values, Limit(1)))
	for i, v := range values {
		got, want := bigOf(a.words[i]), bigUnits(float64(v))
		assert.Zerof(t, got.Cmp(want), "float32 %v: got %v units, want %v", v, got, want)
		if math.Abs(float64(v)) >= 0x1p-73 {
			assert.Equal(t, float64(v), a.Float64(i), "after a round trip")
		}
	}

	for _, v := range append(interesting, 0x1.fffffffffffffp29, 0x1.fffffffffffffp-45, 0x1.fffffffffffffp-44, 1.0/3) {
		a.Reset()
		require.NoError(t, a.AddFloat64(0, v, Limit(1)))
		got, want := bigOf(a.words[0]), bigUnits(v)
		assert.Zerof(t, got.Cmp(want), "float64 %v: got %v units, want %v", v, got, want)
	}
}

func TestSumsAreExactInAnyOrder(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	const elements, contributions = 33, 64
	var all [contributions][]float32
	want := make([]*big.Int, elements)
	for i := range want {
		want[i] = new(big.Int)
	}

	for c := range all {
		for i := range elements {
			v := randomFloat32(rng)
			all[c] = append(all[c], v)
			want[i].Add(want[i], bigUnits(float64(v)))
		}
	}

	for range 10 {
		// Split the values randomly across accumulators and merge them in random order.
		parts := make([]*Accumulator, 1+rng.IntN(5))
		for i := range parts {
			parts[i] = NewAccumulator(elements)
		}

		for _, c := range rng.Perm(contributions) {
			cut := rng.IntN(elements + 1)
			p := parts[rng.IntN(len(parts))]
			err := errors.Join(
				p.Add(cut, all[c][cut:], Limit(contributions)),
				p.Add(0, all[c][:cut], Limit(contributions)),
			)
			require.NoError(t, err)
		}

		sum := NewAccumulator(elements)
		for _, i := range rng.Perm(len(parts)) {
			require.NoError(t, sum.mergeFrom(parts[i]))
		}

		for i := range want {
			got := bigOf(sum.words[i])
			require.Zerof(t, got.Cmp(want[i]), "number %d: got %v units, want %v", i, got, want[i])

			actual := sum.Float64(i)
			require.Equalf(t, bigFloat64(want[i]), actual, "number %d", i)
		}
	}
}

func TestLimitKeepsSumsInRange(t *testing.T) {
	for _, c := range []int{-1, 0, 1, 2, 3, 4, 5, 7, 8, 9, 1000, 1024, 1025, 1 << 20, 1<<31 + 1, math.MaxInt} {
		limit := Limit(c)
		n := float64(max(c, 1))
		assert.LessOrEqualf(t, limit, float64(1<<30), "Limit(%d) = %v", c, limit)
		assert.LessOrEqualf(t, limit*n, float64(1<<31), "Limit(%d) = %v", c, limit)

		if limit < 1<<30 {
			assert.Greaterf(t, limit*2*n, float64(1<<31), "Limit(%d) = %v, but twice that is safe", c, limit)
		}

		fraction, _ := math.Frexp(limit)
		assert.Equalf(t, 0.5, fraction, "Limit(%d) = %v, want a power of two", c, limit)

		// The largest contributions stay below the limit when rounded to the unit.
		units := new(big.Int).Lsh(big.NewInt(1), uint(math.Ilogb(limit)+fractionBits))
		v := math.Nextafter(limit, 0)
		assert.Negativef(t, bigUnits(v).Cmp(units), "Limit(%d): %v rounds up to the limit", c, v)
	}
	// Add the declared number of maximal contributions, with both signs.
	for _, c := range []int{1, 2, 3, 5, 8} {
		largest := math.Nextafter32(float32(Limit(c)), 0)
		a := NewAccumulator(2)
		for i := range c {
			require.NoErrorf(t, a.Add(0, []float32{largest, -largest}, Limit(c)), "contribution %d of %d", i, c)
		}
		got := a.Float64(0)
		want := float64(c) * float64(largest)
		assert.Equalf(t, want, got, "%d times %v", c, largest)
		assert.Equalf(t, -want, a.Float64(1), "%d times %v", c, largest)
	}
}

func TestRefusedContributionChangesNothing(t *testing.T) {
	inf := float32(math.Inf(1))
	nan := float32(math.NaN())
	tests := []struct {
		name   string
		offset int
		values []float32
		limit  float64
		index  int // This is the index of the RangeError, or -1 for another error.
	}{
		{"NaN", 1, []float32{1, nan, 2}, 8, 2},
		{"infinite", 0, []float32{1, 2, inf}, 8, 2},
		{"minus infinite", 0, []float32{-inf}, 8, 0},
		{"at the limit", 2, []float32{1, 8}, 8, 3},
		{"minus the limit", 0, []float32{-8}, 8, 0},
		{"beyond the end", 3, []float32{1, 2}, 8, -1},
		{"before the start", -1, []float32{1, 2}, 8, -1},
		{"limit zero", 0, []float32{0}, 0, -1},
		{"limit NaN", 0, []float32{0}, math.NaN(), -1},
		{"limit above the range", 0, []float32{0}, 1<<31 + 1, -1},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			a := NewAccumulator(4)
			before := NewAccumulator(4)
			for _, x := range []*Accumulator{a, before} {
				require.NoError(t, x.Add(0, []float32{1, -2, 3, -4}, 8))
			}

			err := a.Add(tt.offset, tt.values, tt.limit)
			r, isRange := errors.AsType[*RangeError](err)
			assert.Error(t, err)
			assert.Equal(t, tt.index >= 0, isRange)

			if isRange {
				assert.Equal(t, tt.index, r.Index)
				assert.Equal(t, tt.limit, r.Limit)
			}
			assert.True(t, a.Equal(before), "the accumulator has changed")

			if isRange {
				assert.Errorf(t, a.AddFloat64(r.Index, r.Value, tt.limit), "AddFloat64 of %v", r.Value)
				assert.Truef(t, a.Equal(before), "AddFloat64 of %v", r.Value)
			}
		})
	}
}

func TestOverflowChangesNothing(t *testing.T) {
	const almost = 1<<31 - 256
	a := NewAccumulator(4)
	before := NewAccumulator(4)
	for _, x := range []*Accumulator{a, before} {
		require.NoError(t, x.Add(0, []float32{5, almost, -almost, almost}, 1<<31))
	}

	check := func(err error, index int) {
		t.Helper()
		o, ok := errors.AsType[*OverflowError](err)
		if assert.Truef(t, ok, "got error %v", err) {
			assert.Equalf(t, index, o.Index, "got error %v", err)
		}
		assert.True(t, a.Equal(before), "the accumulator has changed")
	}

	check(a.Add(0, []float32{1, -1, -512, 512}, 1<<30), 2)
	check(a.AddFloat64(1, 512, 1<<30), 1)
	check(a.AddInt(3, 256), 3)
	check(a.mergeFrom(before), 1)
	assert.NoError(t, a.AddInt(3, 255), "the largest integer does not fit")
}

func TestInt(t *testing.T) {
	a := NewAccumulator(1)
	var want int64
	for _, v := range []int64{0, 1, -1, 1<<31 - 1, -(1<<31 - 1), 12345, -1 << 30, -1 << 30} {
		require.NoError(t, a.AddInt(0, v))
		want += v
		got, err := a.Int(0)
		require.NoErrorf(t, err, "after adding %d", v)
		assert.Equalf(t, want, got, "after adding %d", v)
		assert.Equalf(t, float64(want), a.Float64(0), "after adding %d", v)
	}

	for _, v := range []int64{1 << 31, -1 << 31, math.MinInt64, math.MaxInt64} {
		assert.ErrorAsf(t, a.AddInt(0, v), new(*RangeError), "AddInt of %d is no *RangeError", v)
	}

	for _, v := range []float64{0.5, 0x1p-96, -0x1p-96, 0x1p-32, 1.25} {
		a.Reset()
		require.NoError(t, a.AddFloat64(0, v, 2))
		got, err := a.Int(0)
		assert.Errorf(t, err, "%v reads as the integer %d", v, got)
	}
}

func TestSmallestNumber(t *testing.T) {
	a := &Accumulator{words: []word{{hi: 1 << 63}}}
	assert.Equal(t, float64(-1<<31), a.Float64(0))

	got, err := a.Int(0)
	require.NoError(t, err)
	assert.Equal(t, int64(-1<<31), got)
}

func TestAccumulatorsOfDifferentLengths(t *testing.T) {
	a := NewAccumulator(3)
	b := NewAccumulator(2)
	assert.False(t, a.Equal(b), "accumulators of different lengths are equal, or merge")
	assert.Error(t, a.mergeFrom(b), "accumulators of different lengths are equal, or merge")
}

func TestAddDoesNotAllocate(t *testing.T) {
	a := NewAccumulator(1000)
	values := make([]float32, 1000)
	for i := range values {
		values[i] = float32(i) - 500.25
	}
	n := testutil.Allocations(func() {
		require.NoError(t, a.Add(0, values, Limit(64)))
	})
	assert.Zerof(t, n, "Add allocates %v times", n)
}

func FuzzAccumulatorFloat(f *testing.F) {
	for _, v := range interesting {
		f.Add(v, 1.0)
	}

	f.Add(0x1.fffffffffffffp30, -0x1.fffffffffffffp30)
	f.Fuzz(func(t *testing.T, x, y float64) {
		a := NewAccumulator(1)
		sum := new(big.Int)
		for _, v := range []float64{x, y, float64(float32(x)), float64(float32(y))} {
			err := a.AddFloat64(0, v, 1<<29)
			require.Equalf(t, err == nil, math.Abs(v) < 1<<29, "adding %v: error %v", v, err)

			if err == nil {
				sum.Add(sum, bigUnits(v))
			}
			if v32 := float32(v); float64(v32) == v && err == nil {
				b := NewAccumulator(1)
				c := NewAccumulator(1)
				err := errors.Join(b.Add(0, []float32{v32}, 1<<29), c.AddFloat64(0, v, 1<<29))
				require.NoErrorf(t, err, "%v", v)
				require.Truef(t, b.Equal(c), "%v: float32 gives %v", v, b.words)
			}
		}

		got := bigOf(a.words[0])
		require.Zerof(t, got.Cmp(sum), "%v + %v twice: got %v units, want %v", x, y, got, sum)

		actual := a.Float64(0)
		require.Equalf(t, bigFloat64(sum), actual, "%v units", sum)
	})
}

func FuzzWordFloat64(f *testing.F) {
	f.Add(uint64(0), uint64(1<<63))
	f.Add(uint64(1), uint64(1<<52))
	f.Add(uint64(1<<63), uint64(0x001fffffffffffff))
	f.Fuzz(func(t *testing.T, lo, hi uint64) {
		w := word{lo, hi}
		require.Equalf(t, bigFloat64(bigOf(w)), w.float64(), "%+v", w)
	})
}

func BenchmarkAdd(b *testing.B) {
	const n = 11240
	rng := rand.New(rand.NewPCG(5, 6))
	a := NewAccumulator(n)
	values := make([]float32, n)
	for i := range values {
		values[i] = float32(rng.NormFloat64() * 1e-3)
	}

	b.SetBytes(4 * n)
	for b.Loop() {
		a.Reset()
		require.NoError(b, a.Add(0, values, Limit(64)))
	}
}

func TestQuotientsRoundToNearestEven(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 8))
	a := &Accumulator{words: []word{{}, {hi: 1 << 63}, {lo: math.MaxUint64, hi: math.MaxInt64}}}
	for shift := range uint(127) {
		// These are a tie in float64, its neighbors, and random bits.
		tie := word{hi: rng.Uint64()>>10<<10 | 1<<62 | 1<<9}.shiftedRight(shift)
		above, _ := tie.plus(word{lo: 1})
		random := word{rng.Uint64(), rng.Uint64()}.shiftedRight(shift)
		a.words = append(a.words, tie, above, tie.minus(word{lo: 1}), word{}.minus(tie), word{}.minus(above), random)
	}

	got := make([]float32, len(a.words))
	a.Quotients(got, 3)
	for i, w := range a.words {
		want := bigFloat64(bigOf(w))
		assert.Equalf(t, want, a.Float64(i), "%#x", w)
		assert.Equalf(t, float32(want/3), got[i], "%#x", w)
	}
}

func TestResetAndAddForgetsTheFormerSum(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{1, 1024, 2500, 1 << 20} {
		values := make([]float32, n)
		for i := range values {
			values[i] = float32(random.NormFloat64())
		}
		want := NewAccumulator(n + 2)
		require.NoError(t, want.Add(0, values, Limit(4)))

		got := NewAccumulator(n + 2)
		require.NoError(t, got.Add(2, values, Limit(4)))
		require.NoError(t, got.ResetAndAdd(values, Limit(4)))
		assert.True(t, got.Equal(want), "%d values", n)

		values[0] = float32(math.Inf(1))
		var outside *RangeError
		require.ErrorAs(t, got.ResetAndAdd(values, Limit(4)), &outside)
		assert.Equal(t, 0, outside.Index)
	}
}
