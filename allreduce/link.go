package allreduce

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// inLink is an incoming stream from a peer.
type inLink struct {
	rank     Rank
	stream   grpc.ServerStream // stream is set before attached is closed.
	attached chan struct{}     // attached is closed when the stream arrives.
	received chan struct{}     // received is closed when receive returns.
	wakeup   chan struct{}     // wakeup tells receive to retry an early message.

	claimed bool       // claimed is set once the peer connects. Group.mu guards it.
	left    *PeerError // left is set if the peer left gracefully. Group.mu guards it.
}

// outLink is an outgoing stream to a peer.
type outLink struct {
	rank     Rank
	conn     *grpc.ClientConn
	isDirect bool               // isDirect is set unless conn passes through the relay.
	stream   grpc.ClientStream  // stream is set under Group.mu after the handshake.
	cancel   context.CancelFunc // cancel is set with stream and ends it.
	watched  chan struct{}      // watched is closed when the stream ends.
	// sending is a lock that serializes SendMsg and CloseSend, which block on a slow link. It is a
	// channel because the simulation's clock stops while a goroutine waits for a mutex.
	sending chan struct{}

	// broken is set if the stream ended without a status from the peer. watched guards it.
	broken error
	ended  *PeerError // ended is the reason the stream ended. Group.mu guards it.
}

// peerLinks returns an unconnected link for every rank that the schedules use.
func peerLinks(plans ...schedule) (ins []*inLink, outs []*outLink) {
	var from, to []Rank
	for _, plan := range plans {
		for _, h := range plan.hops {
			from = append(from, h.from)
			to = append(to, h.to)
		}
	}

	for _, rank := range ranks(from) {
		ins = append(ins, &inLink{
			rank:     rank,
			attached: make(chan struct{}),
			received: make(chan struct{}),
			wakeup:   make(chan struct{}, 1),
		})
	}

	for _, rank := range ranks(to) {
		outs = append(outs, &outLink{rank: rank, watched: make(chan struct{}), sending: make(chan struct{}, 1)})
	}
	return ins, outs
}

// ranks sorts a list and drops duplicates and noRank.
func ranks(list []Rank) []Rank {
	slices.Sort(list)
	list = slices.Compact(list)
	if len(list) > 0 && list[0] == noRank {
		return list[1:]
	}
	return list
}

// inFrom returns the link from rank, or nil.
func (g *Group) inFrom(rank Rank) *inLink {
	for _, i := range g.inLinks {
		if i.rank == rank {
			return i
		}
	}
	return nil
}

// outTo returns the link to rank, or nil.
func (g *Group) outTo(rank Rank) *outLink {
	for _, o := range g.outLinks {
		if o.rank == rank {
			return o
		}
	}
	return nil
}

// wake tells receive to retry an early message. It never blocks.
func (i *inLink) wake() {
	select {
	case i.wakeup <- struct{}{}:
	default:
	}
}

// claimLink reserves the link for the incoming stream of the sender of h. Its errors are gRPC
// statuses.
func (g *Group) claimLink(h hello) (*inLink, error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	switch {
	case int(h.from) < len(g.members) && !g.members[h.from].isHeldBy(h.key):
		return nil, status.Errorf(codes.PermissionDenied, "the sender's key is not that of rank %d in generation %d",
			h.from, g.generation)
	case g.err != nil:
		return nil, g.abortFor(g.err).status()
	case h.size != len(g.members):
		return nil, status.Errorf(codes.FailedPrecondition, "generation %d has %d members at the receiver and %d "+
			"at the sender",
			g.generation, len(g.members), h.size)
	case h.members != membershipDigest(g.members):
		return nil, status.Errorf(codes.FailedPrecondition,
			"generation %d has different member lists at the sender and the receiver", g.generation)
	}

	i := g.inFrom(h.from)
	switch {
	case i == nil:
		return nil, status.Errorf(codes.FailedPrecondition, "unexpected stream from rank %d to rank %d",
			h.from, g.rank)
	case i.claimed:
		return nil, status.Errorf(codes.AlreadyExists, "rank %d already has a stream to rank %d in generation %d",
			h.from, g.rank, g.generation)
	}

	i.claimed = true
	return i, nil
}

// serve keeps a claimed stream from a peer open while the group uses it, and returns the status
// to end it with.
func (g *Group) serve(i *inLink, stream grpc.ServerStream) error {
	if err := stream.SendHeader(metadata.Pairs(acceptKey, "1")); err != nil {
		close(i.received)
		g.fail(g.peerError(i.rank, Joining, plainError(err)))
		return err
	}

	i.stream = stream
	close(i.attached)
	go g.receive(i)

	select {
	case <-i.received: // The peer left, or the group failed.
	case <-g.life.Done():
	}

	// Returning ends the stream, which unblocks receive.
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.err != nil && !g.graceful {
		return g.abortFor(g.err).status()
	}
	return nil
}

// watch waits for an outgoing stream to end. The peer never sends messages on it.
func (g *Group) watch(o *outLink) {
	defer close(o.watched)
	err := o.stream.RecvMsg(new(inbound))
	peer := g.peerError(o.rank, Sending, nil)
	switch {
	case err == nil:
		peer.Err = errors.New("the peer sent an unexpected message")
	case err == io.EOF:
		peer.Err = ErrLeft
	case status.Code(err) == codes.Aborted:
		peer.Err = abortOf(err)
		peer.Aborted = true
	default:
		peer.Err = plainError(err)
		o.broken = peer.Err // This includes the cancellation of a stream that the peer does not drain.
	}

	g.mu.Lock()
	o.ended = peer

	// If the peer has already received everything for the current step, its departure fails only
	// the next step.
	needed := g.op.running && g.op.plan.sendsTo(o.rank, g.op.next)
	if !g.op.running {
		needed = err != io.EOF
	}
	g.mu.Unlock()

	if needed {
		g.fail(peer)
	}
}

// TakeSent returns the message bytes that this member has sent since the previous call, or since it
// joined the group. They exclude the framing of gRPC, TLS and TCP.
func (g *Group) TakeSent() int64 { return g.sent.Swap(0) }

// send sends a message to a peer. It may block on flow control.
//
// Blocked senders cannot deadlock, because gRPC accepts a whole message once the earlier ones are
// nearly written. A member blocked at hop k therefore waits for a peer that is at an earlier hop,
// and the first hop never blocks.
func (g *Group) send(o *outLink, buffer *[]byte) error {
	g.node.sent.Add(uint64(len(*buffer)))
	g.sent.Add(int64(len(*buffer)))
	o.sending <- struct{}{}
	err := o.stream.SendMsg(&outbound{mem.NewBuffer(buffer, &g.node.buffers)})
	<-o.sending

	if err == nil {
		return nil
	}
	if err != io.EOF {
		return g.peerError(o.rank, Sending, plainError(err))
	}

	<-o.watched // watch records why the stream ended.
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.repeatLocked(o.ended)
}

// sendGrace is how long a closing group waits for a send in progress.
const sendGrace = 50 * time.Millisecond

// close sends abort if it is not nil, half-closes the stream, waits up to linger for the peer to
// drain it, and closes the connection.
func (o *outLink) close(abort []byte, linger time.Duration) {
	if o.stream != nil {
		grace := time.AfterFunc(sendGrace, o.cancel)
		o.sending <- struct{}{}
		grace.Stop()
		lingering := time.AfterFunc(linger, o.cancel)
		if abort != nil {
			_ = o.stream.SendMsg(&outbound{mem.SliceBuffer(abort)}) // The stream may have ended.
		}

		_ = o.stream.CloseSend() // CloseSend always returns nil.
		<-o.sending

		<-o.watched
		lingering.Stop()
		o.cancel()
	}
	if o.conn != nil {
		_ = o.conn.Close() // Close fails only if it is called twice.
	}
}
