package allreduce

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/dptune/dpt/allreduce/fixed"
	"github.com/dptune/dpt/internal/testutil"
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
	testutil.Watchdog(t)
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
	c.MaxMessageBytes = headerSize + fixed.MaxPacked(10)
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

// randomFloat32 has any sign and any exponent below 2^20, zeros and subnormals included.
func randomFloat32(rng *rand.Rand) float32 {
	return float32(math.Ldexp(2*rng.Float64()-1, 20-rng.IntN(172)))
}

// randomAccumulators returns one accumulator per rank and their sum. Package fixed tests such a
// local sum against math/big.
func randomAccumulators(rng *rand.Rand, ranks, length int) (accs []*fixed.Accumulator, sums *fixed.Accumulator) {
	sums = fixed.NewAccumulator(length)
	limit := fixed.Limit(ranks)
	for range ranks {
		values := make([]float32, length)
		for i := range values {
			values[i] = randomFloat32(rng)
		}

		acc := fixed.NewAccumulator(length)
		if err := errors.Join(acc.Add(0, values, limit), sums.Add(0, values, limit)); err != nil {
			panic(err)
		}
		accs = append(accs, acc)
	}

	return accs, sums
}

func checkSums(t testing.TB, accs []*fixed.Accumulator, sums *fixed.Accumulator) {
	t.Helper()
	for rank, acc := range accs {
		require.Truef(t, acc.Equal(sums), "rank %d has a wrong sum", rank)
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

	var want *fixed.Accumulator
	for generation, size := range []int{1, 2, 3, 5} {
		c := newCluster(t, size, config)
		groups := c.join(ctx, Generation(generation))
		accs := make([]*fixed.Accumulator, size)
		for r := range accs {
			accs[r] = fixed.NewAccumulator(length)
		}

		for _, m := range rng.Perm(microBatches) {
			require.NoError(t, accs[rng.IntN(size)].Add(0, gradients[m], fixed.Limit(microBatches)))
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

	var accs [steps][]*fixed.Accumulator
	var sums [steps]*fixed.Accumulator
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
		accs := make([]*fixed.Accumulator, size)
		for i := range accs {
			accs[i] = fixed.NewAccumulator(length)
			for j := range length {
				setWord(accs[i], j, word{lo: uint64(j), hi: uint64(i)})
			}
		}

		c.each(func(i int) error { return groups[i].AllReduce(ctx, Step(step), accs[i]) })
		want := fixed.NewAccumulator(length)
		for j := range length {
			setWord(want, j, word{lo: size * uint64(j), hi: size * (size - 1) / 2})
		}
		checkSums(t, accs, want)
	}
}

func TestNodeNeedsAListener(t *testing.T) {
	_, err := NewNode(Config{})
	assert.Error(t, err, "a node without a listener was accepted")
}

// Every group, schedule and assignment gives the rounded exact sum.
func TestRoundedSumsAreIndependentOfTheGroup(t *testing.T) {
	const contributions, length = 16, 21*fixed.RoundingBlock + 100
	rounding := fixed.NewRounding(length-2, 0)
	rounding.SetBits(10*fixed.RoundingBlock-1, 10*fixed.RoundingBlock+1, 3)
	rounding.SetMatrix(2*fixed.RoundingBlock, 18*fixed.RoundingBlock, 8)
	rng := rand.New(rand.NewPCG(3, 4))

	// The reference sums in float64, which is exact for these scales.
	want := make([]float64, length)
	values := make([][]float32, contributions)
	for i := range values {
		for range length {
			values[i] = append(values[i], float32(math.Ldexp(rng.NormFloat64(), -i)))
		}
		rounding.Round(values[i])
		values[i][length-2] = 0.125
		values[i][length-1] = 1000
		for j, v := range values[i] {
			want[j] += float64(v)
		}
	}
	for i, block := range slices.Collect(slices.Chunk(want[:rounding.Elements], fixed.RoundingBlock)) {
		squares := 0.0
		for _, v := range block {
			squares += v * v
		}
		unit := math.Exp2(math.Round(math.Log2(math.Sqrt(squares / float64(len(block))))))
		if i == 9 || i == 10 {
			unit /= 8
		}
		for j, v := range block {
			block[j] = math.RoundToEven(v/unit) * unit
		}
	}

	for name, test := range map[string]struct {
		size      int
		algorithm Algorithm
		blocks    int // A message holds this many blocks.
	}{
		"one member":         {1, AlgorithmRing, 100},
		"a ring of 3":        {3, AlgorithmRing, 100},
		"a ring in segments": {3, AlgorithmRing, 2},
		"a ring of 16":       {16, AlgorithmRing, 100},
		"direct, 3":          {3, AlgorithmDirect, 100},
		"direct, 16":         {16, AlgorithmDirect, 100},
	} {
		ctx := testContext(t)
		c := newCluster(t, test.size, func(c *Config) {
			c.MaxMessageBytes = headerSize + fixed.MaxPacked(test.blocks*fixed.RoundingBlock+blockSize)
		})
		c.each(func(rank int) error {
			g, err := c.nodes[rank].Join(ctx, testJob, 1, Rank(rank), c.members, test.algorithm)
			if err != nil {
				return err
			}

			acc := fixed.NewAccumulator(length)
			acc.SetRounding(rounding)
			for i := rank; i < contributions; i += test.size {
				assert.NoError(t, acc.Add(0, values[i], fixed.Limit(2*contributions)))
			}
			if err := g.AllReduce(ctx, 1, acc); err != nil {
				return err
			}

			got := make([]float64, length)
			for j := range got {
				got[j] = acc.Float64(j)
			}
			assert.Truef(t, slices.Equal(want, got), "%s: rank %d", name, rank)
			return nil
		})
	}
}
