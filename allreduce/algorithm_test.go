package allreduce

import (
	"math/rand/v2"
	"testing"
)

// Every algorithm selects its documented schedule and returns the exact sum.
func TestAlgorithms(t *testing.T) {
	const size, small, medium, large = 5, 10, 100, 1000
	ctx := testContext(t)
	c := newCluster(t, size, func(c *Config) { c.smallVector, c.MaxMessageBytes = small, headerSize+maxPacked(medium) })
	rings := c.join(ctx, 1)
	for step, test := range []struct {
		algorithm Algorithm
		length    int
		doubling  bool
	}{
		{"", small, true},
		{AlgorithmAuto, small, true},
		{AlgorithmAuto, medium, false},
		{AlgorithmRing, small, false},
		{AlgorithmDoubling, medium, true},
		{AlgorithmDoubling, large, false},
	} {
		accs, sums := randomAccumulators(rand.New(rand.NewPCG(1, 2)), size, test.length)
		c.each(func(i int) error {
			rings[i].SetAlgorithm(test.algorithm)
			return rings[i].AllReduce(ctx, Step(step+1), accs[i])
		})
		checkSums(t, accs, sums)
		r := rings[0]
		r.mu.Lock()
		plan, err := r.planFor(test.length)
		r.mu.Unlock()
		if got := plan == &r.doublingPlan; err != nil || got != test.doubling {
			t.Errorf("%+v: got doubling %t and error %v", test, got, err)
		}
	}
	rings[0].SetAlgorithm("tree")
	if err := rings[0].AllReduce(ctx, 100, NewAccumulator(small)); err == nil {
		t.Error("an unknown algorithm was accepted")
	}
}
