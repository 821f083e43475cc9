package allreduce

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
)

// Members that cannot dial each other sum through the relay, and do not try to dial again.
func TestRelay(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	var c *cluster
	var dialed atomic.Int32
	c = newCluster(t, 3, func(config *Config) {
		config.Dial = func(context.Context, string) (net.Conn, error) {
			dialed.Add(1)
			return nil, errors.New("no route")
		}
		config.Relay = func(_ context.Context, id string) (net.Conn, error) {
			for i, n := range c.nodes {
				if c.members[i].ID == id {
					near, far := net.Pipe()
					n.Serve(far)
					return near, nil
				}
			}
			return nil, errors.New("no such peer")
		}
	})

	for generation := range Generation(2) {
		groups := c.join(ctx, generation)
		accs, sums := randomAccumulators(rand.New(rand.NewPCG(1, 2)), 3, 100)
		c.each(func(i int) error { return groups[i].AllReduce(ctx, 1, accs[i]) })
		checkSums(t, accs, sums)
		got := dialed.Load()
		assert.Equalf(t, int32(6), got, "generation %d: %d direct attempts so far, want one per link", generation, got)
	}

	const want = "no route; through the relay: no such peer"
	err := c.nodes[0].Reach(ctx, Member{ID: "gone", Addr: "gone:1"})
	assert.ErrorContains(t, err, want)
}
