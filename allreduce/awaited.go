package allreduce

import "errors"

// Awaited returns the peer on which this member is blocked while joining or reducing in the given
// generation, or nil. hops is the position of the wait in the schedule and is comparable across
// members. In a stalled ring, the wait with the fewest hops identifies the slow member or the
// broken link.
func (n *Node) Awaited(job string, g Generation) (peer *PeerError, hops int) {
	n.mu.Lock()
	m := n.jobs[job]
	n.mu.Unlock()
	if m.ring == nil || m.generation != g {
		return nil, 0
	}
	return m.ring.awaited()
}

func (r *Ring) awaited() (peer *PeerError, hops int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return nil, 0
	}
	select {
	case <-r.joinOver:
	default:
		for _, i := range r.inLinks {
			if !i.claimed {
				return r.peerErrorLocked(i.rank, Joining, errors.New("the peer has not connected")), 0
			}
		}
		for _, o := range r.outLinks {
			if o.stream == nil {
				return r.peerErrorLocked(o.rank, Joining, errors.New("the peer has not accepted the stream")), 0
			}
		}
		return nil, 0
	}
	if !r.op.running {
		return nil, 0
	}
	h := r.op.hop()
	switch {
	case r.op.sending != nil:
		peer = r.peerErrorLocked(r.op.sending.rank, Sending, errors.New("the peer is not reading"))
	case h.from != noRank:
		peer = r.peerErrorLocked(h.from, Receiving, errors.New("the peer has sent nothing"))
	default:
		return nil, 0
	}
	// A large vector needs several rounds.
	perPhase := max(1, len(r.members)-1)
	return peer, 1 + (2*(h.index/perPhase)+int(h.phase-Reduce))*len(r.members) + h.index%perPhase
}
