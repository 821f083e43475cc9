package allreduce

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/allreduce/fixed"
)

// Every algorithm runs its documented schedule and returns the exact sum.
func TestAlgorithms(t *testing.T) {
	const size, fits = 5, 100 // A message holds fits elements.
	ctx := testContext(t)
	ring := func(rank Rank, size int) schedule { return ringSchedule(rank, size, 1) }
	twoSegments := func(rank Rank, size int) schedule { return ringSchedule(rank, size, 2) }

	for i, test := range []struct {
		algorithm, ran Algorithm
		length         int
		want           func(Rank, int) schedule
	}{
		{"", AlgorithmRing, 10, ring},
		{AlgorithmRing, AlgorithmRing, 10, ring},
		{AlgorithmDirect, AlgorithmDirect, size * fits, directSchedule},
		{AlgorithmDirect, AlgorithmRing, 900, twoSegments},
	} {
		c := newCluster(t, size, func(c *Config) { c.MaxMessageBytes = headerSize + fixed.MaxPacked(fits) })
		accs, sums := randomAccumulators(rand.New(rand.NewPCG(1, 2)), size, test.length)
		c.each(func(rank int) error {
			g, err := c.nodes[rank].Join(ctx, testJob, 1, Rank(rank), c.members, test.algorithm)
			if err != nil {
				return err
			}

			g.mu.Lock()
			plan, err := g.planFor(test.length, 1)
			g.mu.Unlock()
			if assert.NoErrorf(t, err, "case %d, rank %d", i, rank) {
				assert.Equalf(t, test.want(Rank(rank), size), *plan, "case %d, rank %d", i, rank)
			}

			err = g.AllReduce(ctx, 1, accs[rank])
			assert.Equalf(t, test.ran, g.Algorithm(), "case %d, rank %d", i, rank)
			return err
		})
		checkSums(t, accs, sums)
	}

	c := newCluster(t, 1, nil)
	_, err := c.nodes[0].Join(ctx, testJob, 1, 0, c.members, "tree")
	assert.Error(t, err, "an unknown algorithm was accepted")
}
