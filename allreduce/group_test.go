package allreduce

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
)

// testTimeout only turns a hang into a failure. It allows for the race detector on a busy machine.
const testTimeout = 5 * time.Minute

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

func newTestNode(t testing.TB, change func(*Config)) *Node {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	config := Config{
		Listener: lis, Logger: slog.New(slog.DiscardHandler), reachTimeout: testTimeout, directTimeout: testTimeout,
	}
	if change != nil {
		change(&config)
	}
	n, err := NewNode(config)
	require.NoError(t, err)
	t.Cleanup(func() { n.Close() })
	return n
}

// cluster is n nodes on loopback, all closed at the test's end.
type cluster struct {
	t       testing.TB
	nodes   []*Node
	members []Member
}

func newCluster(t testing.TB, n int, change func(*Config)) *cluster {
	t.Helper()
	c := &cluster{t: t}
	for i := range n {
		node := newTestNode(t, change)
		c.nodes = append(c.nodes, node)
		c.members = append(c.members, Member{ID: fmt.Sprintf("w%d", i), Addr: node.Addr()})
	}
	return c
}

// ringOnly forces the ring algorithm.
func ringOnly(c *Config) { c.ringOnly = true }

// ringInSegments forces the ring algorithm with ten elements per message.
func ringInSegments(c *Config) {
	c.ringOnly = true
	c.MaxMessageBytes = headerSize + maxPacked(10)
}

// forEachSchedule runs a test once with each schedule.
func forEachSchedule(t *testing.T, test func(t *testing.T, config func(*Config))) {
	t.Run("ring", func(t *testing.T) { test(t, ringOnly) })
	t.Run("segments", func(t *testing.T) { test(t, ringInSegments) })
	t.Run("direct", func(t *testing.T) { test(t, nil) })
}

const testJob = "job"

// join makes all members join at once.
func (c *cluster) join(ctx context.Context, generation Generation) []*Group {
	c.t.Helper()
	groups := make([]*Group, len(c.nodes))
	c.each(func(i int) error {
		var err error
		groups[i], err = c.nodes[i].Join(ctx, testJob, generation, Rank(i), c.members, AlgorithmDirect)
		return err
	})
	return groups
}

// each runs f for every member at once and fails the test on an error.
func (c *cluster) each(f func(i int) error) {
	c.t.Helper()
	for i, err := range concurrently(len(c.nodes), f) {
		require.NoErrorf(c.t, err, "rank %d", i)
	}
}

func concurrently(n int, f func(i int) error) []error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return errs
}

// randomAccumulators returns one accumulator per rank and their exact sums.
func randomAccumulators(rng *rand.Rand, ranks, length int) ([]*Accumulator, []*big.Int) {
	accs := make([]*Accumulator, ranks)
	sums := make([]*big.Int, length)
	for i := range sums {
		sums[i] = new(big.Int)
	}

	for r := range accs {
		accs[r] = NewAccumulator(length)
		for i := range sums {
			if err := accs[r].AddFloat64(i, float64(randomFloat32(rng)), Limit(ranks)); err != nil {
				panic(err)
			}
			sums[i].Add(sums[i], bigOf(accs[r].words[i]))
		}
	}

	return accs, sums
}

func checkSums(t testing.TB, accs []*Accumulator, sums []*big.Int) {
	t.Helper()
	for r, acc := range accs {
		for i, want := range sums {
			if got := bigOf(acc.words[i]); got.Cmp(want) != 0 {
				require.Failf(t, "wrong sum", "rank %d, number %d: got %v units, want %v", r, i, got, want)
			}
		}
	}
}

// peerErrorOf returns the *PeerError in err.
func peerErrorOf(t testing.TB, err error) *PeerError {
	t.Helper()
	peer, ok := errors.AsType[*PeerError](err)
	require.Truef(t, ok, "got error %v, want a *PeerError", err)

	return peer
}

// noLeaks fails the test if it leaks goroutines. Call it before registering any cleanup.
func noLeaks(t testing.TB) {
	before := runtime.NumGoroutine()
	t.Cleanup(func() {
		deadline := time.Now().Add(testTimeout)
		for runtime.NumGoroutine() > before {
			if time.Now().After(deadline) {
				buf := make([]byte, 1<<20)
				require.FailNow(t, fmt.Sprintf("%d goroutines, %d before:\n%s",
					runtime.NumGoroutine(), before, buf[:runtime.Stack(buf, true)]))
			}
			time.Sleep(time.Millisecond)
		}
	})
}

func TestAllReduceSums(t *testing.T) { forEachSchedule(t, allReduceSums) }

func allReduceSums(t *testing.T, config func(*Config)) {
	noLeaks(t)
	rng := rand.New(rand.NewPCG(7, 8))
	for size := 1; size <= 8; size++ {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			ctx := testContext(t)
			c := newCluster(t, size, config)
			groups := c.join(ctx, 1)
			for step, length := range []int{0, 1, 2, size - 1, size, size + 1, 100, 1001} {
				accs, sums := randomAccumulators(rng, size, length)
				c.each(func(i int) error { return groups[i].AllReduce(ctx, Step(step), accs[i]) })
				checkSums(t, accs, sums)
			}
			c.each(func(i int) error { return groups[i].Close() })
		})
	}
}

func TestBitsAreIndependentOfSplitAndOrder(t *testing.T) {
	forEachSchedule(t, bitsAreIndependentOfSplitAndOrder)
}

func bitsAreIndependentOfSplitAndOrder(t *testing.T, config func(*Config)) {
	noLeaks(t)
	ctx := testContext(t)
	rng := rand.New(rand.NewPCG(9, 10))
	const microBatches, length = 12, 57
	gradients := make([][]float32, microBatches)

	for m := range gradients {
		for range length {
			gradients[m] = append(gradients[m], randomFloat32(rng))
		}
	}

	var want *Accumulator
	for generation, size := range []int{1, 2, 3, 5} {
		c := newCluster(t, size, config)
		groups := c.join(ctx, Generation(generation))
		accs := make([]*Accumulator, size)
		for r := range accs {
			accs[r] = NewAccumulator(length)
		}

		for _, m := range rng.Perm(microBatches) {
			require.NoError(t, accs[rng.IntN(size)].Add(0, gradients[m], Limit(microBatches)))
		}

		c.each(func(i int) error { return groups[i].AllReduce(ctx, 0, accs[i]) })
		for r, acc := range accs {
			if want == nil {
				want = acc
			}
			assert.Truef(t, acc.Equal(want), "rank %d of %d: result differs from that of a single member", r, size)
		}
	}
}

// TestMembersRunAtTheirOwnPace has fast members send the next step's chunks before slow
// ones have begun it.
func TestMembersRunAtTheirOwnPace(t *testing.T) { forEachSchedule(t, membersRunAtTheirOwnPace) }

func membersRunAtTheirOwnPace(t *testing.T, config func(*Config)) {
	noLeaks(t)
	ctx := testContext(t)
	const size, steps, length = 4, 40, 50
	rng := rand.New(rand.NewPCG(11, 12))
	c := newCluster(t, size, config)
	groups := c.join(ctx, 1)

	var accs [steps][]*Accumulator
	var sums [steps][]*big.Int
	for s := range steps {
		accs[s], sums[s] = randomAccumulators(rng, size, length)
	}

	c.each(func(i int) error {
		rng := rand.New(rand.NewPCG(13, uint64(i)))
		for s := range steps {
			if rng.IntN(3) == 0 {
				time.Sleep(time.Duration(rng.IntN(2000)) * time.Microsecond)
			}
			// Steps need not follow one another without a gap.
			if err := groups[i].AllReduce(ctx, Step(2*s), accs[s][i]); err != nil {
				return err
			}
		}

		// A member may leave immediately after its last step without failing the other members.
		return groups[i].Close()
	})

	for s := range steps {
		checkSums(t, accs[s], sums[s])
	}
}

// TestNodesCloseAfterTheLastStep closes each node as soon as it has its result.
func TestNodesCloseAfterTheLastStep(t *testing.T) { forEachSchedule(t, nodesCloseAfterTheLastStep) }

func nodesCloseAfterTheLastStep(t *testing.T, config func(*Config)) {
	noLeaks(t)
	ctx := testContext(t)
	rng := rand.New(rand.NewPCG(15, 16))
	for range 10 {
		c := newCluster(t, 4, config)
		groups := c.join(ctx, 1)
		accs, sums := randomAccumulators(rng, 4, 5000)
		c.each(func(i int) error {
			if err := groups[i].AllReduce(ctx, 1, accs[i]); err != nil {
				return err
			}
			return c.nodes[i].Close()
		})
		checkSums(t, accs, sums)
	}
}

// TestChunksLargerThanEveryWindow checks that sends blocked by flow control do not deadlock.
func TestChunksLargerThanEveryWindow(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	const size, length = 3, 200_000 // Each chunk is 1.1 MB.
	c := newCluster(t, size, func(config *Config) {
		config.ServerOptions = []grpc.ServerOption{
			grpc.StaticStreamWindowSize(64 << 10),
			grpc.StaticConnWindowSize(64 << 10),
		}
	})

	groups := c.join(ctx, 1)
	for step := range 2 {
		accs := make([]*Accumulator, size)
		for i := range accs {
			accs[i] = NewAccumulator(length)
			for j := range length {
				accs[i].words[j] = word{lo: uint64(j), hi: uint64(i)}
			}
		}

		c.each(func(i int) error { return groups[i].AllReduce(ctx, Step(step), accs[i]) })
		for j := range length {
			want := word{lo: size * uint64(j), hi: size * (size - 1) / 2}
			for i := range accs {
				if got := accs[i].words[j]; got != want {
					require.Failf(t, "wrong sum", "rank %d, number %d: got %v, want %v", i, j, got, want)
				}
			}
		}
	}
}

func TestNodeNeedsAListener(t *testing.T) {
	_, err := NewNode(Config{})
	assert.Error(t, err, "a node without a listener was accepted")
}
