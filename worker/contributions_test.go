package worker

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/ids"
)

// Hashing a contribution in chunks yields the digest of its full encoding.
func TestContributionDigest(t *testing.T) {
	const chunk = digestBufferSize / 4 // Elements per buffer.
	for _, n := range []int{0, 1, chunk - 6, chunk - 5, chunk - 4, 2*chunk + 3} {
		c := &contribution{loss: 1.5, tokens: 3}
		whole := binary.LittleEndian.AppendUint32(nil, 7)
		whole = binary.LittleEndian.AppendUint64(whole, 3)
		whole = binary.LittleEndian.AppendUint64(whole, math.Float64bits(1.5))
		for i := range n {
			c.grad = append(c.grad, float32(i)+0.25)
			whole = binary.LittleEndian.AppendUint32(whole, math.Float32bits(c.grad[i]))
		}
		assert.Equalf(t, ids.Digest(sha256.Sum256(whole)), c.digest(7),
			"the digest of %d elements differs when hashed in chunks", n)
	}
}
