package allreduce

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/dptune/dpt/allreduce/fixed"
	"github.com/dptune/dpt/internal/testutil"
)

// connTracker lets a test sever a node's connections, as a crash would.
type connTracker struct {
	dead  atomic.Bool
	mu    sync.Mutex
	conns []net.Conn
}

// trackedConn drops all writes after its tracker severs it.
type trackedConn struct {
	net.Conn
	tracker *connTracker
}

func (w trackedConn) Write(b []byte) (int, error) {
	if w.tracker.dead.Load() {
		return 0, net.ErrClosed
	}
	return w.Conn.Write(b)
}

type trackedListener struct {
	net.Listener
	tracker *connTracker
}

func (l trackedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return l.tracker.add(conn, err)
}

func (w *connTracker) add(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.conns = append(w.conns, conn)
	return trackedConn{conn, w}, nil
}

// install makes the tracker observe a node's connections.
func (w *connTracker) install(c *Config) {
	c.Listener = trackedListener{c.Listener, w}
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		return w.add(new(net.Dialer).DialContext(ctx, "tcp", addr))
	}
	c.DialOptions = append(c.DialOptions, grpc.WithContextDialer(dial))
}

// cut breaks all connections, those made later included.
func (w *connTracker) cut() {
	w.dead.Store(true)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, conn := range w.conns {
		_ = conn.(*net.TCPConn).SetLinger(0)
		conn.Close()
	}
}

// eventually waits until a condition holds, and ends the test if it never does.
func eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	if !assertEventually(t, what, condition) {
		t.FailNow()
	}
}

// assertEventually is like eventually, but it may be called from any goroutine.
func assertEventually(t testing.TB, what string, condition func() bool) bool {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !condition(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			return assert.Failf(t, "timed out", "not in %v: %s", testTimeout, what)
		}
	}
	return true
}

// awaiting reports whether the group's all-reduce waits for hop i's message.
func (g *Group) awaiting(i int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.op.awaiting && g.op.next == i
}

// TestMemberDiesMidStep kills one of four members at various hops and continues with a replacement.
func TestMemberDiesMidStep(t *testing.T) {
	// In the ring the member before the dead one gets furthest: it lacks only the last chunk.
	t.Run("ring", func(t *testing.T) { memberDiesMidStep(t, ringOnly, [3]int{1, 2, 0}) })
	t.Run("direct", func(t *testing.T) { memberDiesMidStep(t, nil, [3]int{4, 5, 3}) })
}

// memberDiesMidStep kills rank 2 when ranks 0, 1 and 3 wait in the given hops.
func memberDiesMidStep(t *testing.T, config func(*Config), hops [3]int) {
	noLeaks(t)
	ctx := testContext(t)
	rng := rand.New(rand.NewPCG(21, 22))
	const size, dead = 4, 2
	c := newCluster(t, size, config)

	for round := range 4 {
		var w connTracker
		c.nodes[dead] = newTestNode(t, func(c *Config) {
			w.install(c)
			if config != nil {
				config(c)
			}
		})

		c.members[dead].Addr = c.nodes[dead].Addr()
		groups := c.join(ctx, Generation(2*round))

		// The victim skips the step, which blocks the others. Each round completes one more step
		// first.
		for step := range round {
			accs, sums := randomAccumulators(rng, size, 10)
			c.each(func(i int) error { return groups[i].AllReduce(ctx, Step(step), accs[i]) })
			checkSums(t, accs, sums)
		}

		accs, _ := randomAccumulators(rng, size, 10)
		errs := concurrently(size, func(i int) error {
			if i != dead {
				return groups[i].AllReduce(ctx, 100, accs[i])
			}
			assertEventually(t, "the survivors are as far as they can be", func() bool {
				return groups[0].awaiting(hops[0]) && groups[1].awaiting(hops[1]) && groups[3].awaiting(hops[2])
			})
			w.cut()
			return nil
		})

		named := 0
		for i, err := range errs {
			if i == dead {
				continue
			}

			peer := peerErrorOf(t, err)
			switch {
			case peer.Aborted && strings.Contains(peer.Err.Error(), "rank 2 (w2 at "):
			case !peer.Aborted && peer.Rank == dead && peer.ID == "w2" && peer.Addr == c.members[dead].Addr:
				named++
			default:
				assert.Fail(t, fmt.Sprintf("rank %d does not blame rank %d: %v", i, dead, err))
			}

			assert.Equalf(t, Generation(2*round), peer.Generation, "rank %d: wrong place in %v", i, err)
			assert.Equalf(t, Step(100), peer.Step, "rank %d: wrong place in %v", i, err)
			assert.Equalf(t, Reduce, peer.Phase, "rank %d: wrong place in %v", i, err)
			assert.Errorf(t, groups[i].AllReduce(ctx, 101, accs[i]), "rank %d: the group lives on after %v", i, err)

			groups[i].Close()
		}

		assert.NotZerof(t, named, "no member saw rank %d itself fail: %v", dead, errs)

		// The three survivors form a new group.
		survivors := &cluster{
			t:       t,
			nodes:   slices.Delete(slices.Clone(c.nodes), dead, dead+1),
			members: slices.Delete(slices.Clone(c.members), dead, dead+1),
		}
		groups = survivors.join(ctx, Generation(2*round+1))
		accs, sums := randomAccumulators(rng, size-1, 10)
		survivors.each(func(i int) error { return groups[i].AllReduce(ctx, 100, accs[i]) })
		checkSums(t, accs, sums)
	}
}

func TestContextEndsTheWait(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newCluster(t, 3, ringOnly)

	groups := c.join(ctx, 4)
	gaveUp := errors.New("gave up")
	waitCtx, cancel := context.WithCancelCause(ctx)

	// Rank 1 skips the step, so rank 2 waits for it and rank 0 waits for rank 2.
	errs := concurrently(3, func(i int) error {
		switch i {
		case 1:
			assertEventually(t, "rank 0 waits for its second chunk", func() bool { return groups[0].awaiting(1) })
			cancel(gaveUp)
			return nil
		case 2:
			return groups[2].AllReduce(waitCtx, 9, fixed.NewAccumulator(5))
		}
		return groups[0].AllReduce(ctx, 9, fixed.NewAccumulator(5))
	})

	peer := peerErrorOf(t, errs[2])
	want := PeerError{
		Generation: 4,
		Rank:       1,
		ID:         "w1",
		Addr:       c.members[1].Addr,
		Action:     Receiving,
		Step:       9,
		Phase:      Reduce,
		Hop:        0,
		Err:        gaveUp,
	}
	assert.Truef(t, *peer == want, "rank 2: got %+v, want %+v", *peer, want)
	assert.ErrorIs(t, errs[2], gaveUp, "rank 2")

	text := "step 9 of generation 4, reduce hop 0: receive from rank 1 (w1 at " + c.members[1].Addr + "): gave up"
	assert.Equal(t, text, peer.Error())

	peer = peerErrorOf(t, errs[0])
	assert.Truef(t, peer.Aborted, "rank 0: got %v", errs[0])
	assert.Equalf(t, 1, peer.Hop, "rank 0: got %v", errs[0])
	assert.Truef(t, strings.HasPrefix(peer.Err.Error(), "rank 2 (w2): "), "rank 0: got %v", errs[0])
	assert.Truef(t, strings.HasSuffix(peer.Err.Error(), "gave up"),
		"rank 0: got %v, want an abort by rank 2 with its cause", errs[0])

	// Rank 1 receives the abort even though it is idle.
	<-groups[1].life.Done()
	peer = peerErrorOf(t, groups[1].AllReduce(ctx, 9, fixed.NewAccumulator(5)))
	assert.Truef(t, peer.Aborted, "rank 1: got %v, want an abort by a peer", peer)

	expired, cancelNow := context.WithDeadline(ctx, time.Unix(0, 0))
	defer cancelNow()
	groups = c.join(ctx, 5)
	assert.ErrorIs(t, groups[0].AllReduce(expired, 1, fixed.NewAccumulator(5)), context.DeadlineExceeded)
}

func TestLaterGenerationEndsTheGroup(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newCluster(t, 3, nil)
	old := c.join(ctx, 1)
	waiting := make(chan error)
	go func() { waiting <- old[2].AllReduce(ctx, 1, fixed.NewAccumulator(4)) }()
	eventually(t, "rank 2 waits", func() bool { return old[2].awaiting(2) })
	groups := c.join(ctx, 2)
	assert.Error(t, <-waiting, "a step of generation 1 was completed by one member")
	assert.Error(t, old[0].AllReduce(ctx, 1, fixed.NewAccumulator(4)), "the group of generation 1 still works")

	rng := rand.New(rand.NewPCG(23, 24))
	accs, sums := randomAccumulators(rng, 3, 4)
	c.each(func(i int) error { return groups[i].AllReduce(ctx, 1, accs[i]) })
	checkSums(t, accs, sums)
	for _, g := range []Generation{0, 1, 2} {
		_, err := c.nodes[0].Join(ctx, testJob, g, 0, c.members, AlgorithmDirect)
		assert.ErrorContainsf(t, err, "generation 2 was joined before", "joining generation %d after 2", g)
	}
}

// TestStreamWaitsForItsGeneration lets one member join before the other.
func TestStreamWaitsForItsGeneration(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newCluster(t, 2, nil)
	c.join(ctx, 1)

	early := make(chan error)
	go func() {
		group, err := c.nodes[0].Join(ctx, testJob, 2, 0, c.members, AlgorithmDirect)
		if err == nil {
			err = group.AllReduce(ctx, 1, fixed.NewAccumulator(3))
		}
		early <- err
	}()

	eventually(t, "a stream of generation 2 waits", func() bool {
		c.nodes[1].mu.Lock()
		defer c.nodes[1].mu.Unlock()
		return len(c.nodes[1].pending) == 1
	})

	group, err := c.nodes[1].Join(ctx, testJob, 2, 1, c.members, AlgorithmDirect)
	require.NoError(t, err)
	assert.NoError(t, errors.Join(group.AllReduce(ctx, 1, fixed.NewAccumulator(3)), <-early))
}

func TestJoinWaitsForAMemberThatStartsLater(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	addr := testutil.FreeAddr(t)
	first := newTestNode(t, nil)
	members := []Member{{ID: "a", Addr: first.Addr()}, {ID: "b", Addr: addr}}

	short, cancel := context.WithCancel(ctx)
	failed := make(chan error)
	go func() {
		_, err := first.Join(short, testJob, 1, 0, members, AlgorithmDirect)
		failed <- err
	}()

	time.Sleep(10 * time.Millisecond) // This allows a retry or two. The outcome does not depend on it.
	cancel()
	err := <-failed
	peer := peerErrorOf(t, err)
	assert.ErrorIs(t, err, context.Canceled, "join of b")
	assert.Equal(t, Joining, peer.Action, "join of b")
	assert.Equal(t, Rank(1), peer.Rank, "join of b")
	assert.Equal(t, "b", peer.ID, "join of b")
	assert.Equal(t, addr, peer.Addr, "join of b")

	joined := make(chan error)
	go func() {
		_, err := first.Join(ctx, testJob, 2, 0, members, AlgorithmDirect)
		joined <- err
	}()

	second := newTestNode(t, func(c *Config) {
		c.Listener.Close()
		c.Listener, err = net.Listen("tcp", addr)
		require.NoError(t, err)
	})

	_, joinErr := second.Join(ctx, testJob, 2, 1, members, AlgorithmDirect)
	assert.NoError(t, joinErr)
	assert.NoError(t, <-joined)
}

// An unreachable member fails the join even without a context deadline.
func TestAddressThatIsNotReached(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	gone := testutil.FreeAddr(t)
	a := newTestNode(t, func(c *Config) { c.reachTimeout = time.Millisecond })
	b := newTestNode(t, nil)
	assert.NoError(t, a.Reach(ctx, Member{Addr: b.Addr()}), "reachable node")

	err := a.Reach(ctx, Member{Addr: gone})
	assert.ErrorContains(t, err, "refused", "closed port, want connection refused")

	members := []Member{{ID: "a", Addr: a.Addr()}, {ID: "b", Addr: gone}}
	_, err = a.Join(ctx, testJob, 1, 0, members, AlgorithmDirect)
	peer := peerErrorOf(t, err)
	assert.Equal(t, "b", peer.ID)
	assert.Equal(t, Joining, peer.Action)
	assert.False(t, peer.Aborted)
	assert.ErrorContains(t, err, "not reached within")
}

func TestMembersThatDisagree(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newCluster(t, 2, nil)
	errs := concurrently(2, func(i int) error {
		members := slices.Clone(c.members)
		if i == 1 {
			members[0].ID = "other"
		}
		_, err := c.nodes[i].Join(ctx, testJob, 1, Rank(i), members, AlgorithmDirect)
		return err
	})

	for i, err := range errs {
		assert.ErrorContainsf(t, err, "different member lists", "rank %d, want a membership mismatch", i)
	}

	ids := []Member{{ID: "a"}, {ID: "b"}}
	for _, tt := range []struct {
		name    string
		job     string
		rank    Rank
		members []Member
	}{
		{"no job", "", 0, ids},
		{"long job", strings.Repeat("j", maxJob+1), 0, ids},
		{"no members", "j", 0, nil},
		{"rank too high", "j", 2, ids},
		{"rank negative", "j", -1, ids},
		{"id twice", "j", 0, []Member{{ID: "a"}, {ID: "a"}}},
		{"no id", "j", 0, []Member{{ID: "a"}, {}}},
	} {
		_, err := c.nodes[0].Join(ctx, tt.job, 1, tt.rank, tt.members, AlgorithmDirect)
		assert.Errorf(t, err, "%s: joined", tt.name)
	}
}

func TestWrongUseEndsTheGroup(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newCluster(t, 2, ringInSegments)

	tests := []struct {
		name string
		act  func(groups []*Group, i int) error
		want string
	}{
		{"a step again", func(groups []*Group, i int) error {
			if err := groups[i].AllReduce(ctx, 5, fixed.NewAccumulator(1)); err != nil {
				return err
			}
			return groups[i].AllReduce(ctx, 5, fixed.NewAccumulator(1))
		}, "step 5 was begun before"},
		{"too many hops", func(groups []*Group, i int) error {
			return groups[i].AllReduce(ctx, 1, fixed.NewAccumulator(2*10*maxHops+1))
		}, "1310701 elements in messages of at most 218 bytes take 65536 hops, want at most 65535"},
		{"lengths differ", func(groups []*Group, i int) error {
			return groups[i].AllReduce(ctx, 1, fixed.NewAccumulator(4+i))
		}, "a vector of"},
		{"steps differ", func(groups []*Group, i int) error {
			return groups[i].AllReduce(ctx, Step(i), fixed.NewAccumulator(4))
		}, "message with step 1, but step 0 is not complete"},
		{"overflow", func(groups []*Group, i int) error {
			acc := fixed.NewAccumulator(4)
			setWord(acc, 3, word{hi: 1 << 62})
			return groups[i].AllReduce(ctx, 1, acc)
		}, "element 3: the sum overflows the range"},
		{"two at once", func(groups []*Group, i int) error {
			if i == 1 {
				<-groups[1].life.Done()
				return groups[1].AllReduce(ctx, 1, fixed.NewAccumulator(1))
			}
			first := make(chan error)
			go func() { first <- groups[0].AllReduce(ctx, 1, fixed.NewAccumulator(1)) }()
			assertEventually(t, "the first is in progress", func() bool { return groups[0].awaiting(0) })
			err := groups[0].AllReduce(ctx, 2, fixed.NewAccumulator(1))
			assert.Error(t, <-first, "the first all-reduce was completed by one member")

			return err
		}, "step 1 is still in progress"},
		{"a peer has left", func(groups []*Group, i int) error {
			if i == 1 {
				return groups[1].Close()
			}
			assertEventually(t, "rank 0 has noticed", func() bool {
				groups[0].mu.Lock()
				defer groups[0].mu.Unlock()
				return groups[0].inLinks[0].left != nil && groups[0].outLinks[0].ended != nil
			})
			err := groups[0].AllReduce(ctx, 1, fixed.NewAccumulator(1))
			assert.ErrorIs(t, err, ErrLeft)

			return err
		}, "the peer left the group"},
		{"a peer leaves mid-step", func(groups []*Group, i int) error {
			if i == 1 {
				assertEventually(t, "rank 0 waits", func() bool { return groups[0].awaiting(0) })
				return groups[1].Close()
			}
			return groups[0].AllReduce(ctx, 1, fixed.NewAccumulator(1))
		}, "the peer left the group"},
		{"closed here", func(groups []*Group, i int) error {
			groups[i].Close()
			err := groups[i].AllReduce(ctx, 1, fixed.NewAccumulator(1))
			assert.ErrorIs(t, err, ErrClosed)

			return err
		}, "closed"},
	}

	for g, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			groups := c.join(ctx, Generation(g))
			errs := concurrently(2, func(i int) error { return tt.act(groups, i) })
			err := errors.Join(errs...)
			assert.ErrorContains(t, err, tt.want)
		})
	}

	// One member alone has no peer to fail, but the same rules hold.
	group, err := c.nodes[0].Join(ctx, testJob, 100, 0, c.members[:1], AlgorithmDirect)
	require.NoError(t, err)
	assert.NoError(t, group.AllReduce(ctx, 1, fixed.NewAccumulator(100)))
	assert.Error(t, group.AllReduce(ctx, 1, fixed.NewAccumulator(100)), "a step was summed twice")
}

func TestNodeCloseWakesEveryone(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newCluster(t, 3, nil)
	groups := c.join(ctx, 1)
	reduced := make(chan error)
	joined := make(chan error)
	go func() { reduced <- groups[0].AllReduce(ctx, 1, fixed.NewAccumulator(4)) }()
	go func() {
		_, err := c.nodes[0].Join(ctx, "another job", 1, 0, c.members, AlgorithmDirect)
		joined <- err
	}()

	eventually(t, "both wait", func() bool {
		c.nodes[2].mu.Lock()
		defer c.nodes[2].mu.Unlock()
		return groups[0].awaiting(2) && len(c.nodes[2].pending) == 1
	})

	c.nodes[0].Close()
	for _, done := range []chan error{reduced, joined} {
		assert.ErrorIs(t, <-done, ErrClosed)
	}

	_, err := c.nodes[0].Join(ctx, testJob, 2, 0, c.members, AlgorithmDirect)
	assert.ErrorIs(t, err, ErrClosed)

	// The failure propagates to the other members.
	peer := peerErrorOf(t, groups[1].AllReduce(ctx, 1, fixed.NewAccumulator(4)))
	assert.Truef(t, peer.Aborted, "got %v", peer)
	assert.ErrorContains(t, peer.Err, "rank 0 (w0): node: closed", "want an abort because rank 0 was closed")

	c.nodes[0].Close()
}
