package prompt

import (
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
)

// Sample returns n random integers in [0, population), without replacement unless n exceeds
// population. It is deterministic across platforms. population must be positive.
func Sample(population, n int, seed uint64) []int {
	key := binary.LittleEndian.AppendUint64([]byte("dpt sample 1"), seed)
	rng := rand.NewChaCha8(sha256.Sum256(key))
	below := func(n uint64) int {
		// Use rejection sampling to avoid modulo bias.
		limit := -(-n % n) // 2^64 rounded down to a multiple of n; 0 is 2^64 itself
		for {
			v := rng.Uint64()
			if limit == 0 || v < limit {
				return int(v % n)
			}
		}
	}

	out := make([]int, n)
	if n > population {
		for i := range out {
			out[i] = below(uint64(population))
		}
		return out
	}

	all := make([]int, population)
	for i := range all {
		all[i] = i
	}

	for i := range out {
		j := i + below(uint64(population-i))
		all[i], all[j] = all[j], all[i]
		out[i] = all[i]
	}
	return out
}
