package fixed

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func gaussianValues(rng *rand.Rand, n int, scale float64) []float32 {
	values := make([]float32, n)
	for i := range values {
		values[i] = float32(scale * rng.NormFloat64())
	}
	return values
}

func TestRound(t *testing.T) {
	nan := float32(math.NaN())
	for name, test := range map[string]struct {
		rounding     Rounding
		values, want []float32
	}{
		"the zero value":       {Rounding{}, []float32{0.3, 1.7}, []float32{0.3, 1.7}},
		"an RMS of 1.2":        {NewRounding(2, 0), []float32{0.3, -1.7}, []float32{0, -2}},
		"an RMS of 1.9":        {NewRounding(2, 0), []float32{0.9, 2.5}, []float32{0, 2}},
		"a quarter of the RMS": {NewRounding(2, 2), []float32{0.3, -1.7}, []float32{0.25, -1.75}},
		"ties":                 {NewRounding(4, 0), []float32{0.5, 1.5, -0.5, -1.5}, []float32{0, 2, 0, -2}},
		"an exact tail":        {NewRounding(2, 0), []float32{0.3, 1.7, 0.3}, []float32{0, 2, 0.3}},
		"zeros":                {NewRounding(2, 0), []float32{0, 0}, []float32{0, 0}},
	} {
		test.rounding.Round(test.values)
		assert.Equal(t, test.want, test.values, name)
	}

	values := []float32{0.3, nan}
	NewRounding(2, 0).Round(values)
	assert.Equal(t, float32(0.3), values[0], "the neighbor of a NaN")
	assert.True(t, math.IsNaN(float64(values[1])), "a NaN must reach the accumulator's range check")
}

func TestRoundedGaussianElementsTakeFewBits(t *testing.T) {
	const n = 1 << 18
	exact := gaussianValues(rand.New(rand.NewPCG(1, 2)), n, 0x1p-10)
	rounding := NewRounding(n, 0)
	rounded := slices.Clone(exact)
	rounding.Round(rounded)

	var squaredError float64
	for i, v := range exact {
		squaredError += math.Pow(float64(rounded[i]-v)/0x1p-10, 2) / n
	}
	assert.InEpsilon(t, 1.0/12, squaredError, 0.02, "the variance of a uniform error")

	acc := NewAccumulator(n)
	acc.SetRounding(rounding)
	require.NoError(t, acc.Add(0, rounded, Limit(2)))
	assert.InDelta(t, 2.3, 8*float64(len(acc.AppendSpan(nil, 0, n)))/n, 0.1, "bits per element")
}

// runEncoding returns the encoding of words that are marked as a rounded matrix.
func runEncoding(words []word, columns int) []byte {
	acc := &Accumulator{words: words, rounding: NewRounding(len(words), 0)}
	acc.rounding.SetMatrix(0, len(words), columns)
	return acc.AppendSpan(nil, 0, len(words))
}

func requireExactEncoding(t *testing.T, words []word, columns int) {
	t.Helper()
	data := runEncoding(words, columns)
	require.NoError(t, CheckPacked(data, len(words)))
	require.LessOrEqual(t, len(data), MaxPacked(len(words)))

	set := NewAccumulator(len(words))
	require.NoError(t, set.SetSpan(0, len(words), data))
	require.True(t, slices.Equal(words, set.words), "the stored elements")

	added := NewAccumulator(len(words))
	require.NoError(t, added.AddSpan(0, len(words), data))
	require.True(t, added.Equal(set), "the added elements")
}

// The encoding is lossless at every shift and width, including those that need an escape or plain
// blocks, and those whose predictions wrap around.
func TestRunsAreExact(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 8))
	for shift := range uint(128) {
		for width := range uint(34) {
			words := make([]word, 1+rng.IntN(3*RoundingBlock))
			for i := range words {
				v := int64(rng.Uint64()) >> (63 - width)
				if width%2 == 0 && i%64 != 0 { // The remaining elements are outliers.
					v %= 2
				}
				words[i] = word{lo: uint64(v), hi: uint64(v >> 63)}.shiftedUp(shift)
			}
			requireExactEncoding(t, words, 1+rng.IntN(10))
		}
	}
}

// lowRankMatrix returns a rounded matrix whose columns are combinations of two, plus weak noise.
func lowRankMatrix(rng *rand.Rand, rows, columns int) []word {
	right := gaussianValues(rng, 2*columns, 1)
	values := gaussianValues(rng, rows*columns, 0.25)
	for row := range slices.Chunk(values, columns) {
		left := gaussianValues(rng, 2, 1)
		for j := range row {
			row[j] += left[0]*right[j] + left[1]*right[columns+j]
		}
	}

	NewRounding(len(values), 2).Round(values)
	words := make([]word, len(values))
	for i, v := range values {
		words[i] = fromFloat32(v)
	}
	return words
}

func TestCorrelatedColumnsTakeFewerBits(t *testing.T) {
	for _, columns := range []int{8, 10, 16, maxColumns} {
		words := lowRankMatrix(rand.New(rand.NewPCG(9, 10)), 1536, columns)
		requireExactEncoding(t, words, columns)

		saved := len(runEncoding(words, 1)) - len(runEncoding(words, columns))
		assert.Greater(t, 8*float64(saved)/float64(len(words)), 0.8, "bits per element with %d columns", columns)
	}
}

func TestRun(t *testing.T) {
	const block = RoundingBlock
	rounding := NewRounding(200*block+10, 0)
	rounding.SetMatrix(block-1, 9*block+1, 16)
	rounding.SetMatrix(20*block, 40*block, maxColumns+1)
	for name, test := range map[string]struct{ lo, hi, end, columns int }{
		"before a matrix":           {0, 300 * block, block, 1},
		"a matrix":                  {block, 300 * block, 9 * block, 16},
		"a chunk of a matrix":       {2 * block, 6 * block, 6 * block, 16},
		"too few rows":              {6 * block, 300 * block, 9 * block, 1},
		"the longest run":           {9 * block, 300 * block, (9 + maxRunBlocks) * block, 1},
		"the last whole blocks":     {190 * block, 300 * block, 200 * block, 1},
		"a partial block, and more": {200 * block, 300 * block, 300 * block, 0},
	} {
		end, columns := rounding.run(test.lo, test.hi)
		assert.Equal(t, test.end, end, name)
		assert.Equal(t, test.columns, columns, name)
	}
}

func TestInvalidRuns(t *testing.T) {
	run := func(blocks, columns byte, body ...byte) []byte {
		return append([]byte{blocks, runFlag + columns, byte(len(body)), 0, 0, 0}, body...)
	}
	for name, test := range map[string]struct {
		data []byte
		want string
	}{
		"a truncated header": {run(1, 1)[:runHeader-1], "truncated"},
		"truncated codes":    {run(1, 1, 0, 0xe0, 0x1f)[:runHeader+2], "truncated"},
		"no shift":           {run(1, 1), "truncated"},
		"no blocks":          {run(0, 1, 0xe0, 0x1f), "0 blocks"},
		"too many blocks":    {run(2, 1, 0, 0, 0xe0, 0x1f), "2 blocks, want 1 to 1"},
		"no columns":         {run(1, 0, 0, 0xe0, 0x1f), "0 columns"},
		"too many columns":   {run(1, maxColumns+1, 0, 0xe0, 0x1f), "33 columns"},
		"a large shift":      {run(1, 1, 128, 0xe0, 0x1f), "shift 128"},
		"too few codes":      {run(1, 1, 0, 0xe0), "its 8 elements take 31"},
		"too many codes":     {run(1, 1, 0, 0xe0, 0x1f, 0), "its 8 elements take 2"},
	} {
		err := CheckPacked(test.data, 8)
		if err == nil {
			err = NewAccumulator(8).SetSpan(0, 8, test.data)
		}
		assert.ErrorContains(t, err, test.want, name)
	}
}

func TestRunNamesTheOverflow(t *testing.T) {
	acc := NewAccumulator(2 * RoundingBlock)
	acc.words[299].hi = 1 << 62
	err := acc.AddSpan(0, acc.Len(), runEncoding(acc.words, 1))
	assert.Equal(t, &OverflowError{Index: 299}, err)
}

// BenchmarkRun encodes and decodes a factor of T5-Large.
func BenchmarkRun(b *testing.B) {
	words := lowRankMatrix(rand.New(rand.NewPCG(1, 2)), 1024, 16)
	acc := &Accumulator{words: words, rounding: NewRounding(len(words), 2)}
	acc.rounding.SetMatrix(0, len(words), 16)
	var data []byte
	for b.Loop() {
		data = acc.AppendSpan(data[:0], 0, len(words))
		require.NoError(b, acc.SetSpan(0, len(words), data))
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*len(words)), "ns/element")
}

// Whatever the decoder accepts, adding it to zeros equals storing it, and it survives encoding.
func FuzzDecodeElements(f *testing.F) {
	f.Add(runEncoding(lowRankMatrix(rand.New(rand.NewPCG(1, 2)), 64, 4), 4), uint16(256))
	f.Add(runEncoding(slices.Repeat([]word{{hi: 1}, {}}, 300), 1), uint16(600))
	f.Add(elements(word{lo: 1}, word{hi: 1 << 62}), uint16(2))
	f.Fuzz(func(t *testing.T, data []byte, count uint16) {
		n := int(count)
		if CheckPacked(data, n) != nil {
			return
		}

		set := NewAccumulator(n)
		added := NewAccumulator(n)
		err := set.SetSpan(0, n, data)
		require.Equal(t, err, added.AddSpan(0, n, data))
		if err != nil {
			return
		}
		require.True(t, added.Equal(set))

		again := NewAccumulator(n)
		require.NoError(t, again.SetSpan(0, n, runEncoding(set.words, 3)))
		require.True(t, again.Equal(set))
	})
}
