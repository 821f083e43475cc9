package checksum

import (
	"math/big"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The checksum is the exact dot product, wherever the vector is split.
func TestMatchesBigIntegers(t *testing.T) {
	key := Key{1}
	random := rand.New(rand.NewPCG(1, 2))
	whole := NewHasher(key, 0)
	var parts Sum
	want := new(big.Int)
	for i := range 2*blockSize + 3 {
		unit := NewHasher(key, i)
		unit.Add(1, 0)
		coefficient := new(big.Int).SetUint64(unit.Sum()[0])

		lo, hi := random.Uint64(), random.Uint64()
		element := new(big.Int).Lsh(big.NewInt(int64(hi)), 64)
		element.Add(element, new(big.Int).SetUint64(lo))
		want.Add(want, element.Mul(element, coefficient))

		whole.Add(lo, hi)
		part := NewHasher(key, i)
		part.Add(lo, hi)
		parts = parts.Plus(part.Sum())
	}

	wantBytes := want.Mod(want, new(big.Int).Lsh(big.NewInt(1), 256)).FillBytes(make([]byte, 32))
	slices.Reverse(wantBytes)
	assert.Equal(t, wantBytes, whole.Sum().Bytes())
	assert.Zero(t, whole.Sum().Minus(parts))

	parsed, err := Parse(wantBytes)
	require.NoError(t, err)
	assert.Equal(t, parts, parsed)
}

// No single bit is undetected, as the high ones would be if the checksum wrapped around.
func TestEveryBitCounts(t *testing.T) {
	seen := map[Sum]bool{{}: true}
	for _, index := range []int{0, 1, blockSize} {
		for bit := range uint(128) {
			h := NewHasher(Key{2}, index)
			h.Add(1<<bit, 1<<(bit-64))
			require.Falsef(t, seen[h.Sum()], "bit %d of element %d", bit, index)
			seen[h.Sum()] = true
		}
	}
}
