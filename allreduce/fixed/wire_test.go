package fixed

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestPackedNumbersAreExact encodes every bit range at every position in a block.
func TestPackedNumbersAreExact(t *testing.T) {
	rng := rand.New(rand.NewPCG(31, 32))
	for top := range 129 {
		for bottom := 0; bottom <= top; bottom++ {
			a := NewAccumulator(1 + rng.IntN(2*blockSize+2))
			for i := range a.words {
				w := word{lo: rng.Uint64(), hi: rng.Uint64()}
				if top < 128 {
					w = w.shiftedUp(uint(127 - top)).shiftedRight(uint(127 - top))
				}
				a.words[i] = w.shiftedRight(uint(min(bottom, 127))).shiftedUp(uint(bottom))
				if rng.IntN(4) == 0 {
					a.words[i] = word{}
				}
			}

			data := a.AppendSpan([]byte("x"), 0, a.Len())[1:]
			require.NoErrorf(t, CheckPacked(data, a.Len()), "bits %d to %d", bottom, top)
			require.LessOrEqualf(t, len(data), MaxPacked(a.Len()), "bits %d to %d", bottom, top)

			b := NewAccumulator(a.Len())
			for i := range b.words {
				b.words[i] = word{lo: 5, hi: 5}
			}
			require.NoError(t, b.SetSpan(0, b.Len(), data))
			require.Truef(t, b.Equal(a), "bits %d to %d: got %x, want %x", bottom, top, b.words, a.words)
		}
	}
}

func TestPackedLength(t *testing.T) {
	ones := func(w word) []word {
		words := make([]word, blockSize)
		for i := range words {
			words[i] = w
		}
		return words
	}
	for _, tt := range []struct {
		name  string
		words []word
		want  int
	}{
		{"none", nil, 0},
		{"zeros", ones(word{}), 2},
		{"units", ones(word{lo: 1}), 2 + 32},
		{"minus one unit", ones(word{}.minus(word{lo: 1})), 2 + 32},
		{"ones", ones(word{hi: 1 << 32}), 2 + 32},
		{"127 units", ones(word{lo: 127}), 2 + 32},
		{"128 units are a power of two", ones(word{lo: 128}), 2 + 32},
		{"129 units need a bit for the sign", ones(word{lo: 129}), 2 + 2*32},
		{"the least number", ones(word{hi: 1 << 63}), 2 + 32},
		{"a block and one more", append(ones(word{lo: 1}), word{lo: 1 << 40}), 2 + 32 + 2 + 1},
		{"a float32 of 24 bits and its negative",
			[]word{fromFloat32(0x1.fffffep-3), fromFloat32(-0x1.fffffep-3)}, 2 + 2*4},
		{"everything", []word{{lo: 1}, {hi: 1 << 62}}, 2 + 2*16},
	} {
		assert.Equal(t, tt.want, len(elements(tt.words...)), tt.name)
	}
}

func TestAddSpanNamesTheOverflow(t *testing.T) {
	a := NewAccumulator(100)
	for i := range a.words {
		a.words[i] = word{hi: uint64(i) << 56}
	}

	b := NewAccumulator(100)
	// 67·2^56 + 2^62 is 2^63 or more
	b.words[67].hi = 1 << 62
	b.words[68].hi = 1 << 62
	err := b.AddSpan(0, 100, elements(a.words...))
	overflow, ok := err.(*OverflowError)
	require.Truef(t, ok, "got %v", err)
	assert.Equalf(t, 67, overflow.Index, "got %v", err)
}

func BenchmarkPack(b *testing.B) {
	const benchLength = 11242
	acc := NewAccumulator(benchLength)
	require.NoError(b, acc.Add(0, gaussianValues(rand.New(rand.NewPCG(1, 2)), benchLength, 1e-3), Limit(1)))
	var data []byte
	b.Run("encode", func(b *testing.B) {
		for b.Loop() {
			data = acc.AppendSpan(data[:0], 0, acc.Len())
		}
		b.ReportMetric(float64(len(data))/float64(acc.Len()), "B/number")
	})

	sum := NewAccumulator(acc.Len())
	b.Run("add", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			if i%1000 == 0 {
				sum.Reset()
			}
			require.NoError(b, sum.AddSpan(0, sum.Len(), data))
		}
	})
}

// elements returns the encoding of words.
func elements(words ...word) []byte {
	return (&Accumulator{words: words}).AppendSpan(nil, 0, len(words))
}
