package allreduce

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// relayedCluster is a cluster whose direct connections pass through a fault, and that has a relay.
type relayedCluster struct {
	*cluster
	relayed atomic.Int32 // relayed counts the connections through the relay.
}

func newRelayedCluster(t *testing.T, size int, fault func(net.Conn) net.Conn) *relayedCluster {
	c := &relayedCluster{}
	c.cluster = newCluster(t, size, func(config *Config) {
		config.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(context.WithoutCancel(ctx), "tcp", addr)
			if err != nil {
				return nil, err
			}
			return fault(conn), nil
		}
		config.Relay = func(ctx context.Context, id string) (net.Conn, error) {
			c.relayed.Add(1)
			for _, member := range c.members {
				if member.ID == id {
					return new(net.Dialer).DialContext(ctx, "tcp", member.Addr)
				}
			}
			return nil, errors.New("no such peer")
		}
	})
	return c
}

// sum joins a generation and returns each member's error of one all-reduce. It waits until the
// groups have released their connections.
func (c *relayedCluster) sum(ctx context.Context, generation Generation) error {
	groups := c.join(ctx, generation)
	accs, sums := randomAccumulators(rand.New(rand.NewPCG(1, 2)), len(groups), 20_000)
	err := errors.Join(concurrently(len(groups), func(i int) error { return groups[i].AllReduce(ctx, 1, accs[i]) })...)
	if err == nil {
		checkSums(c.t, accs, sums)
	}

	c.each(func(i int) error { return groups[i].Close() })
	for _, group := range groups {
		<-group.finished
	}
	return err
}

// blackHole silently drops the first write that exceeds a packet, and everything after it, as TCP
// does on a path with a wrong MTU.
type blackHole struct {
	net.Conn
	stuck bool
}

func (c *blackHole) Write(p []byte) (int, error) {
	const mtu = 1400
	c.stuck = c.stuck || len(p) > mtu
	if c.stuck {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestRelayReplacesPathThatDropsLargePackets(t *testing.T) {
	noLeaks(t)
	c := newRelayedCluster(t, 2, func(conn net.Conn) net.Conn { return &blackHole{Conn: conn} })
	for _, node := range c.nodes {
		node.config.directTimeout = time.Millisecond // The direct check never ends.
	}

	require.NoError(t, c.sum(testContext(t), 1))
	assert.Equal(t, int32(2), c.relayed.Load())
}

// byteLimit resets a connection after some bytes, as a middlebox may.
type byteLimit struct {
	net.Conn
	left int
}

func (c *byteLimit) Write(p []byte) (int, error) {
	c.left -= len(p)
	if c.left < 0 {
		return 0, errors.Join(errors.New("reset by a middlebox"), c.Close())
	}
	return c.Conn.Write(p)
}

func TestRelayReplacesPathThatKeepsBreaking(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newRelayedCluster(t, 2, func(conn net.Conn) net.Conn { return &byteLimit{Conn: conn, left: 16 << 10} })

	// A member that is aborted before it sends learns nothing about its own path, so the members may
	// switch one after the other.
	failures := 0
	for c.sum(ctx, Generation(failures)) != nil {
		failures++
		require.LessOrEqual(t, failures, 2*maxBreaks, "the members never switched to the relay")
	}
	assert.GreaterOrEqual(t, failures, maxBreaks)
}

func TestSuccessfulSumClearsBreaks(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	var breaking atomic.Bool
	c := newRelayedCluster(t, 2, func(conn net.Conn) net.Conn {
		if breaking.Load() {
			return &byteLimit{Conn: conn, left: 16 << 10}
		}
		return conn
	})

	for generation := range Generation(3 * maxBreaks) {
		breaking.Store(generation%2 == 0)
		err := c.sum(ctx, generation)
		assert.Equal(t, breaking.Load(), err != nil, "generation %d: %v", generation, err)
		for _, node := range c.nodes {
			for _, member := range c.members {
				assert.NoError(t, node.paths.failure(member.pathID()), "generation %d", generation)
			}
		}
	}
}
