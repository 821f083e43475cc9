package allreduce

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/allreduce/fixed"
)

// fakePeer is rank 1 in a group of two. The test scripts its messages. It accepts every stream and
// keeps it open.
type fakePeer struct {
	t       testing.TB
	deaf    atomic.Bool
	members []Member
	conn    *grpc.ClientConn
}

func (p *fakePeer) pass(stream grpc.ServerStream) error {
	if err := stream.SendHeader(metadata.Pairs(acceptKey, "1")); err != nil {
		return err
	}
	if p.deaf.Load() {
		<-stream.Context().Done()
		return nil
	}

	for in := new(inbound); ; {
		if err := stream.RecvMsg(in); err != nil {
			return nil
		}
	}
}

func newFakePeer(t testing.TB, victim *Node) *fakePeer {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	members := []Member{{ID: "victim", Addr: victim.Addr()}, {ID: "fake", Addr: lis.Addr().String()}}
	p := &fakePeer{t: t, members: members}
	server := grpc.NewServer(grpc.WaitForHandlers(true))
	server.RegisterService(&serviceDesc, p)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = server.Serve(lis)
	}()
	t.Cleanup(func() { server.Stop(); <-served })
	p.conn = dialNode(t, victim)

	return p
}

func dialNode(t testing.TB, n *Node) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+n.Addr(), dialOptions(Config{})...)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// open opens a stream to a node with the metadata given.
func open(ctx context.Context, t testing.TB, conn *grpc.ClientConn, md ...string) grpc.ClientStream {
	t.Helper()
	stream, err := conn.NewStream(metadata.AppendToOutgoingContext(ctx, md...), &streamDesc, fullMethod)
	require.NoError(t, err)
	return stream
}

func (p *fakePeer) hello(generation Generation) hello {
	return hello{generation: generation, from: 1, size: 2, members: membershipDigest(p.members), job: testJob}
}

// meet joins the victim and the fake peer in a group and returns the fake peer's stream.
func (p *fakePeer) meet(ctx context.Context, victim *Node, generation Generation) (*Group, grpc.ClientStream) {
	p.t.Helper()
	stream := open(ctx, p.t, p.conn, helloKey, string(p.hello(generation).append(nil)))
	group, err := victim.Join(ctx, testJob, generation, 0, p.members, AlgorithmDirect)
	require.NoError(p.t, err)
	return group, stream
}

func sendBytes(t testing.TB, stream grpc.ClientStream, b []byte) {
	t.Helper()
	err := stream.SendMsg(&outbound{mem.SliceBuffer(b)})
	if err != io.EOF {
		require.NoError(t, err)
	}
}

// endOf returns the status at the end of a stream.
func endOf(stream grpc.ClientStream) error { return stream.RecvMsg(new(inbound)) }

func TestHostileMessagesEndTheirStreamOnly(t *testing.T) {
	t.Run("ring", func(t *testing.T) {
		hostileMessagesEndTheirStreamOnly(t, ringOnly, header{chunk: 1, count: 3})
	})
	t.Run("direct", func(t *testing.T) {
		hostileMessagesEndTheirStreamOnly(t, func(*Config) {}, header{chunk: 0, count: 3})
	})
}

// hostileMessagesEndTheirStreamOnly sends invalid messages in place of the expected chunk.
func hostileMessagesEndTheirStreamOnly(t *testing.T, config func(*Config), awaited header) {
	noLeaks(t)
	ctx := testContext(t)
	victim := newTestNode(t, func(c *Config) { config(c); c.MaxMessageBytes = 4096 })
	p := newFakePeer(t, victim)

	const length = 6 // A chunk has 3 elements.
	good := func(generation Generation) header {
		return header{
			kind:       kindReduce,
			hop:        0,
			job:        jobTag(testJob),
			generation: generation,
			step:       7,
			from:       1,
			length:     length,
			chunk:      awaited.chunk,
			count:      awaited.count,
		}
	}

	changed := func(change func(h *header)) func(Generation) []byte {
		return func(g Generation) []byte {
			h := good(g)
			change(&h)
			return sealed(h, zeros(h.count))
		}
	}

	tests := []struct {
		name string
		data func(Generation) []byte
		want string
	}{
		{"garbage", func(Generation) []byte { return bytes.Repeat([]byte{0xa5}, 200) }, "begins with a5"},
		{"empty", func(Generation) []byte { return nil }, "message of 0 bytes"},
		{"corrupt", func(g Generation) []byte {
			b := sealed(good(g), zeros(awaited.count))
			b[headerSize+7] ^= 1
			return b
		}, "checksum"},
		{"too large", func(Generation) []byte { return make([]byte, 4097) }, "larger than max"},
		{"another job", changed(func(h *header) { h.job++ }), "job tag"},
		{"another sender", changed(func(h *header) { h.from = 0 }), "sender's rank 0, want 1"},
		{"future generation", changed(func(h *header) { h.generation++ }), "but the stream is of generation"},
		{"last generation of all", changed(func(h *header) { h.generation = math.MaxUint64 }),
			"but the stream is of generation"},
		{"future step", changed(func(h *header) { h.step++ }), "step 8, but step 7 is not complete"},
		{"future pass", changed(func(h *header) { h.pass++ }), "step 7 (pass 1), but step 7 is not complete"},
		{"another phase", changed(func(h *header) { h.kind = kindGather }), "gather hop 0"},
		{"another hop", changed(func(h *header) { h.hop = 1 }), "reduce hop 1"},
		{"another chunk", changed(func(h *header) { h.chunk ^= 1 }),
			fmt.Sprintf("chunk %d of %d elements, want reduce hop 0, chunk %d of %d",
				awaited.chunk^1, awaited.count, awaited.chunk, awaited.count)},
		{"short", changed(func(h *header) { h.count = 2 }),
			fmt.Sprintf("chunk %d of 2 elements", awaited.chunk)},
		{"empty chunk", changed(func(h *header) { h.count = 0 }),
			fmt.Sprintf("chunk %d of 0 elements", awaited.chunk)},
		{"another length", changed(func(h *header) { h.length = 5 }), "vector of 5 elements, want 6"},
		{"abort", func(g Generation) []byte {
			h := header{kind: kindAbort, job: jobTag(testJob), generation: g, from: 1, count: 3}
			return sealed(h, []byte("\xffwhy")[1:])
		}, "it aborted because of why"},
		{"out of range", func(g Generation) []byte {
			return sealed(good(g), elements(slices.Repeat([]word{{hi: 1<<63 - 1}}, awaited.count)...))
		}, "overflows the range"},
	}

	for i, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			generation := Generation(2 * i)
			group, stream := p.meet(ctx, victim, generation)
			sendBytes(t, stream, tt.data(generation))
			acc := fixed.NewAccumulator(length)
			for i := range acc.Len() {
				setWord(acc, i, word{hi: 1 << 62})
			}
			err := group.AllReduce(ctx, 7, acc)
			assert.ErrorContains(t, err, tt.want)

			peer := peerErrorOf(t, err)
			assert.Equal(t, Rank(1), peer.Rank)
			assert.Equal(t, "fake", peer.ID)
			assert.Equal(t, Receiving, peer.Action)

			reason := strings.TrimPrefix(tt.want, "it aborted because of ")
			err = endOf(stream)
			assert.NotEqual(t, codes.OK, status.Code(err))
			assert.ErrorContains(t, err, reason)

			// The node remains usable.
			group, stream = p.meet(ctx, victim, generation+1)
			sendBytes(t, stream, sealed(good(generation+1), zeros(awaited.count)))
			h := good(generation + 1)
			h.kind = kindGather
			h.chunk = 1 - awaited.chunk
			sendBytes(t, stream, sealed(h, zeros(h.count)))
			assert.NoError(t, group.AllReduce(ctx, 7, fixed.NewAccumulator(length)), "the next generation")
		})
	}
}

func TestStaleMessagesAreDropped(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	victim := newTestNode(t, ringOnly)
	p := newFakePeer(t, victim)
	group, stream := p.meet(ctx, victim, 5)

	message := func(change func(h *header), value byte) []byte {
		h := header{
			kind:       kindReduce,
			job:        jobTag(testJob),
			generation: 5,
			step:       8,
			from:       1,
			length:     2,
			chunk:      1,
			count:      1,
		}

		change(&h)
		return sealed(h, elements(slices.Repeat([]word{{hi: uint64(value) << 32}}, h.count)...))
	}

	gather := func(h *header) {
		h.kind = kindGather
		h.chunk = 0
	}

	older := func(h *header) { h.generation-- }
	before := func(h *header) { h.step-- }
	sendBytes(t, stream, message(older, 99))
	sendBytes(t, stream, message(before, 99))
	sendBytes(t, stream, message(func(h *header) {}, 10))
	sendBytes(t, stream, message(older, 99))
	sendBytes(t, stream, message(gather, 20))

	// Send one step early, followed by stale messages from the previous step.
	sendBytes(t, stream, message(gather, 99))
	sendBytes(t, stream, message(func(h *header) { h.step = 9 }, 30))
	sendBytes(t, stream, message(before, 99))
	sendBytes(t, stream, message(func(h *header) { gather(h); h.step = 9 }, 40))

	for i, want := range [][2]int64{{20, 12}, {40, 32}} {
		acc := fixed.NewAccumulator(2)
		for j := range 2 {
			require.NoError(t, acc.AddInt(j, int64(j+1)))
		}
		require.NoError(t, group.AllReduce(ctx, Step(8+i), acc))
		for j := range 2 {
			got, err := acc.Int(j)
			require.NoErrorf(t, err, "step %d, number %d", 8+i, j)
			assert.Equalf(t, want[j], got, "step %d, number %d", 8+i, j)
		}
	}
}

// TestMessageTooMany sends a duplicate message while the step is waiting for other peers.
func TestMessageTooMany(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newCluster(t, 3, nil)
	groups := c.join(ctx, 1)

	// Rank 0 receives all that it needs from rank 2, and then waits for the sum from rank 1.
	for _, h := range []header{
		{from: 2, kind: kindReduce},
		{from: 1, kind: kindReduce, hop: 1},
		{from: 2, kind: kindGather, chunk: 2},
		{from: 2, kind: kindGather, chunk: 2},
	} {
		h.job = jobTag(testJob)
		h.generation = 1
		h.step = 3
		h.length = 3
		h.count = 1
		message := sealed(h, zeros(1))
		require.NoError(t, groups[h.from].send(groups[h.from].outTo(0), &message))
	}

	peer := peerErrorOf(t, groups[0].AllReduce(ctx, 3, fixed.NewAccumulator(3)))
	assert.Equal(t, Rank(2), peer.Rank)
	assert.Contains(t, peer.Error(), "want nothing more from it", "want an excess message from rank 2")
}

func TestStreamsThatAreRefused(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	victim := newTestNode(t, func(c *Config) { c.pendingTimeout = time.Millisecond })
	p := newFakePeer(t, victim)
	group, _ := p.meet(ctx, victim, 5)

	with := func(change func(h *hello)) []string {
		h := p.hello(5)
		change(&h)
		return []string{helloKey, string(h.append(nil))}
	}

	tests := []struct {
		name string
		md   []string
		code codes.Code
		want string
	}{
		{"no hello", nil, codes.InvalidArgument, "0 values"},
		{"garbled hello", []string{helloKey, "x"}, codes.InvalidArgument, "hello of 1 bytes"},
		{"older generation", with(func(h *hello) { h.generation = 4 }),
			codes.FailedPrecondition, "generation 4 of job \"job\" is over"},
		{"later generation", with(func(h *hello) { h.generation = 6 }),
			codes.Unavailable, "was not joined here within"},
		{"another job", with(func(h *hello) { h.job = "x" }), codes.Unavailable, "was not joined here within"},
		{"second stream", with(func(h *hello) {}), codes.AlreadyExists, "already has a stream"},
		{"another rank", with(func(h *hello) { h.from = 0 }),
			codes.FailedPrecondition, "unexpected stream from rank 0 to rank 0"},
		{"another size", with(func(h *hello) { h.size = 3 }), codes.FailedPrecondition,
			"2 members at the receiver and 3 at the sender"},
		{"other members", with(func(h *hello) { h.members[0]++ }), codes.FailedPrecondition, "different member lists"},
	}

	for _, tt := range tests {
		err := endOf(open(ctx, t, p.conn, tt.md...))
		assert.Equal(t, tt.code, status.Code(err), tt.name)
		assert.ErrorContains(t, err, tt.want, tt.name)
	}

	group.mu.Lock()
	err := group.err
	group.mu.Unlock()
	assert.NoError(t, err, "the group has ended")
}

func TestPendingStreamsAreBounded(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	victim := newTestNode(t, func(c *Config) { c.maxPending = 2 })
	p := newFakePeer(t, victim)

	pending := func() int {
		victim.mu.Lock()
		defer victim.mu.Unlock()
		return len(victim.pending)
	}

	streamCtx, cancel := context.WithCancel(ctx)
	ends := make(chan error, 2)
	for i := range 2 {
		// A connection each, so that the server's own bound on streams does not apply.
		s := open(streamCtx, t, dialNode(t, victim), helloKey, string(p.hello(Generation(i)).append(nil)))
		go func() { ends <- endOf(s) }()
		eventually(t, "the stream waits", func() bool { return pending() == i+1 })
	}

	newcomer := open(streamCtx, t, dialNode(t, victim), helloKey, string(p.hello(2).append(nil)))
	err := <-ends
	assert.Equalf(t, codes.ResourceExhausted, status.Code(err), "got %v, want a pending stream to be evicted", err)

	eventually(t, "the newcomer waits", func() bool { return pending() == 2 })
	cancel()
	for _, err := range []error{endOf(newcomer), <-ends} {
		assert.Equalf(t, codes.Canceled, status.Code(err),
			"got %v, want a stream that waited until it was canceled", err)
	}
	eventually(t, "streams that were canceled are forgotten", func() bool { return pending() == 0 })
}

// TestPeerThatReadsNothing has the next member hang: flow control blocks the group in
// the middle of a step.
func TestPeerThatReadsNothing(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	const length = 400_000 // The 3.2 MB chunks exceed the flow control windows.
	victim := newTestNode(t, ringOnly)
	p := newFakePeer(t, victim)
	p.deaf.Store(true)

	group, stream := p.meet(ctx, victim, 1)
	sendBytes(t, stream, sealed(header{
		kind:       kindReduce,
		job:        jobTag(testJob),
		generation: 1,
		step:       1,
		from:       1,
		length:     length,
		chunk:      1,
		count:      length / 2,
	}, zeros(length/2)))

	gaveUp := errors.New("gave up")
	waitCtx, cancel := context.WithCancelCause(ctx)
	done := make(chan error)
	acc := fixed.NewAccumulator(length)
	rng := rand.New(rand.NewPCG(25, 26))
	for i := range acc.Len() {
		setWord(acc, i, word{lo: rng.Uint64(), hi: rng.Uint64() >> 2}) // These values are incompressible.
	}

	go func() { done <- group.AllReduce(waitCtx, 1, acc) }()
	eventually(t, "the second chunk is being sent", func() bool {
		group.mu.Lock()
		defer group.mu.Unlock()
		return group.op.sending != nil && group.op.next == 1
	})

	cancel(gaveUp)
	err := <-done
	peer := peerErrorOf(t, err)
	assert.ErrorIs(t, err, gaveUp)
	assert.Equal(t, Rank(1), peer.Rank)
	assert.Equal(t, Sending, peer.Action)
	assert.Equal(t, Gather, peer.Phase)

	<-group.finished
}
