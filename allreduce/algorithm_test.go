package allreduce

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
)

// Every algorithm selects its documented schedule and returns the exact sum.
func TestAlgorithms(t *testing.T) {
	const small, medium, large = 10, 100, 1000
	ctx := testContext(t)
	ring := func(rank Rank, size int) schedule { return ringSchedule(rank, size, 1) }
	twoRounds := func(rank Rank, size int) schedule { return ringSchedule(rank, size, 2) }
	for i, test := range []struct {
		algorithm          Algorithm
		size, length, fits int // fits is the number of elements in a message.
		want               func(Rank, int) schedule
	}{
		{"", 4, small, medium, directSchedule},
		{AlgorithmAuto, 2, small, medium, doublingSchedule},
		{AlgorithmAuto, 4, maxDoublingVector + 1, maxDoublingVector, directSchedule},
		{AlgorithmAuto, 5, small, medium, doublingSchedule},
		{AlgorithmAuto, 5, maxDoublingVector + 1, 2 * maxDoublingVector, ring},
		{AlgorithmRing, 4, small, medium, ring},
		{AlgorithmDirect, 5, 5 * medium, medium, directSchedule},
		{AlgorithmDirect, 5, 900, medium, twoRounds},
		{AlgorithmDoubling, 4, medium, medium, doublingSchedule},
		{AlgorithmDoubling, 4, large, large / 2, ring},
	} {
		c := newCluster(t, test.size, func(c *Config) {
			c.maxDirect = 4
			c.MaxMessageBytes = headerSize + maxPacked(test.fits)
		})

		accs, sums := randomAccumulators(rand.New(rand.NewPCG(1, 2)), test.size, test.length)
		c.each(func(rank int) error {
			r, err := c.nodes[rank].Join(ctx, testJob, 1, Rank(rank), c.members, test.algorithm)
			if err != nil {
				return err
			}
			r.mu.Lock()
			plan, err := r.planFor(test.length)
			r.mu.Unlock()
			if assert.NoErrorf(t, err, "case %d, rank %d", i, rank) {
				assert.Equalf(t, test.want(Rank(rank), test.size), *plan, "case %d, rank %d", i, rank)
			}

			return r.AllReduce(ctx, 1, accs[rank])
		})

		checkSums(t, accs, sums)
	}

	c := newCluster(t, 1, nil)
	_, err := c.nodes[0].Join(ctx, testJob, 1, 0, c.members, "tree")
	assert.Error(t, err, "an unknown algorithm was accepted")
}
