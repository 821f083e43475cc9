package allreduce

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/internal/dial"
)

// Member identifies a member of a ring.
type Member struct {
	ID   string
	Addr string // Addr is the HOST:PORT of the member's node.
	// Relayed makes peers use Config.Relay without trying Addr. Set it if Addr may lead to another
	// node, as when two private networks use the same address.
	Relayed bool
}

// Ring is one rank's view of a generation, created by Node.Join. After AllReduce returns an error,
// the ring is unusable on all members and they must join a later generation.
//
// A ring owns two goroutines per incoming stream (serve and receive), one per outgoing stream
// (watch), and one for teardown (run). All exit when the ring ends, and Node.Close waits for them.
type Ring struct {
	// These fields are immutable. The links are sorted by rank.
	node       *Node
	job        string
	tag        uint64
	generation Generation
	rank       Rank
	members    []Member
	ringPlan   schedule
	shortPlan  schedule // shortPlan replaces ringPlan for up to shortLimit elements.
	shortLimit int
	inLinks    []*inLink
	outLinks   []*outLink

	// roundsPlan caches the latest multi-round schedule. It is guarded by mu.
	roundsPlan schedule

	life     context.Context         // life is canceled when the ring ends.
	end      context.CancelCauseFunc // end cancels life. It is called under mu.
	joinOver chan struct{}           // joinOver is closed when Join returns.
	finished chan struct{}           // finished is closed after teardown.
	done     chan struct{}           // done signals that a step is complete.

	mu       sync.Mutex  // mu guards the fields below.
	err      error       // err is the reason the ring ended, or nil.
	graceful bool        // graceful is set if the ring was closed between steps.
	started  bool        // started reports whether last is valid.
	last     operationID // last is the most recently started all-reduce.
	op       operation
}

// operation is the state of the all-reduce Ring.last, guarded by Ring.mu. It is advanced
// first by the caller of AllReduce and then by each hop's receive goroutine.
type operation struct {
	running  bool
	acc      *Accumulator
	plan     *schedule
	next     int      // next is the index of the current hop.
	awaiting bool     // awaiting is set between a hop's send and its receive.
	sending  *outLink // sending is the link blocked in SendMsg, if any.
}

// hop returns the current hop, or the last one once all are done.
func (o *operation) hop() hop { return o.plan.hops[min(o.next, len(o.plan.hops)-1)] }

// fail ends the ring with err. Only the first error is kept.
func (r *Ring) fail(err error) { r.endWith(err, false) }

// leave ends the ring gracefully, or with err if an all-reduce is in progress.
func (r *Ring) leave(err error) { r.endWith(err, true) }

// endWith ends the ring, unless it has ended before.
func (r *Ring) endWith(err error, graceful bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return
	}
	r.err = err
	r.graceful = graceful && !r.op.running
	r.op.acc = nil // Ownership returns to the caller.
	r.end(err)
	if !r.graceful {
		r.node.log.Debug("all-reduce ring ended",
			"job", r.job, "generation", r.generation, "rank", r.rank, "reason", err)
	}
}

// Close leaves the ring. Between steps it waits up to about a second for peers to drain their
// streams, so that the process can exit after its last step. An all-reduce in progress fails with
// ErrClosed. Close always returns nil.
func (r *Ring) Close() error {
	r.leave(fmt.Errorf("generation %d: ring: %w", r.generation, ErrClosed))
	r.mu.Lock()
	graceful := r.graceful
	r.mu.Unlock()
	if graceful {
		<-r.finished
	}
	return nil
}

// run waits for the ring to end, notifies the peers and releases all resources.
func (r *Ring) run() {
	defer close(r.finished)
	defer r.node.unregister(r)
	<-r.joinOver
	<-r.life.Done()
	r.mu.Lock()
	var abort []byte
	if !r.graceful {
		abort = r.abortMessage(r.err)
	}
	r.mu.Unlock()
	var closing sync.WaitGroup
	for _, o := range r.outLinks {
		closing.Go(func() { o.close(abort, r.node.config.linger) })
	}
	closing.Wait()
	for _, i := range r.inLinks {
		r.mu.Lock()
		claimed := i.claimed
		r.mu.Unlock()
		if claimed {
			<-i.received
		}
	}
}

// abortMessage encodes the message that notifies peers of a failure.
func (r *Ring) abortMessage(err error) []byte {
	e := r.abortFor(err)
	h := header{kind: kindAbort, job: r.tag, generation: r.generation, from: r.rank, count: len(e.reason)}
	if e.left {
		h.hop = abortLeft
	}
	b := append(appendHeader(make([]byte, 0, headerSize+len(e.reason)), h), e.reason...)
	seal(b)
	return b
}

// abortFor returns what peers are told about err. A peer's abort is forwarded unchanged to preserve
// the root cause.
func (r *Ring) abortFor(err error) remoteError {
	left := errors.Is(err, ErrLeft) || errors.Is(err, ErrClosed) || errors.Is(err, context.Canceled)
	if peer, ok := errors.AsType[*PeerError](err); ok && peer.Aborted {
		return remoteError{clipReason(peer.Err.Error()), left}
	}
	return remoteError{clipReason(fmt.Sprintf("rank %d (%s): %v", r.rank, r.members[r.rank].ID, err)), left}
}

// peerError wraps err with the peer's identity and the current position in the schedule.
func (r *Ring) peerError(rank Rank, action Action, err error) *PeerError {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.peerErrorLocked(rank, action, err)
}

func (r *Ring) peerErrorLocked(rank Rank, action Action, err error) *PeerError {
	e := &PeerError{
		Generation: r.generation,
		Rank:       rank,
		ID:         r.members[rank].ID,
		Addr:       r.members[rank].Addr,
		Action:     action,
		Step:       r.last.step,
		Pass:       r.last.pass,
		Err:        err,
	}
	if r.op.running {
		at := r.op.hop()
		e.Phase, e.Hop = at.phase, at.index
	}
	return e
}

// repeatLocked returns an earlier peer error, updated to the current position in the schedule.
func (r *Ring) repeatLocked(earlier *PeerError) *PeerError {
	e := r.peerErrorLocked(earlier.Rank, earlier.Action, earlier.Err)
	e.Aborted = earlier.Aborted
	return e
}

// plainError formats a gRPC status without gRPC's prefixes.
func plainError(err error) error {
	s, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	return remoteError{fmt.Sprintf("%s (%v)", dial.Reason(err), s.Code()), s.Code() == codes.Canceled}
}
