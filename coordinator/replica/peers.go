package replica

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// peerBook is what this replica knows of the others. raft's configuration names each replica with
// the address that it had when it was added, and that address stays: raft 1.7 reads it without a
// lock while it changes it. So the book, and not raft, knows where a replica is now.
type peerBook struct {
	mu    sync.Mutex // guards what follows
	peers map[raft.ServerID]*peer
}

// peer is another replica.
type peer struct {
	// addrs are where it may be; the address that has answered last comes first.
	addrs []string
	// contact is when it last answered an append, lastLog the last entry of its log then.
	contact time.Time
	lastLog uint64
	// followed numbers the newest append that it has answered without knowing of a later term.
	followed uint64
	// admitted is the incarnation under which this replica, as the leader, has added it, and since
	// the last entry before that.
	admitted string
	since    uint64
}

// newPeerBook has the replicas of --peers with their addresses, which come before those that the
// log names.
func newPeerBook(list []Peer) *peerBook {
	b := &peerBook{peers: map[raft.ServerID]*peer{}}
	for _, p := range list {
		b.suggest(raft.ServerID(p.ID), p.Addr)
	}
	return b
}

// peer returns the entry of an id. The caller holds mu.
func (b *peerBook) peer(id raft.ServerID) *peer {
	p := b.peers[id]
	if p == nil {
		p = new(peer)
		b.peers[id] = p
	}
	return p
}

// suggest adds an address at which a replica may be.
func (b *peerBook) suggest(id raft.ServerID, addr string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if p := b.peer(id); !slices.Contains(p.addrs, addr) {
		p.addrs = append(p.addrs, addr)
	}
}

// found puts the address at which a replica is before the others.
func (b *peerBook) found(id raft.ServerID, addr string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.peer(id)
	if len(p.addrs) > 0 && p.addrs[0] == addr {
		return
	}
	p.addrs = slices.DeleteFunc(slices.Clone(p.addrs), func(a string) bool { return a == addr })
	p.addrs = slices.Insert(p.addrs, 0, addr)
}

// answered notes that a replica has answered an append.
func (b *peerBook) answered(id raft.ServerID, lastLog uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.peer(id)
	p.contact, p.lastLog = time.Now(), lastLog
}

// follows notes that a replica knew of no later term when it got the append of a number.
func (b *peerBook) follows(id raft.ServerID, number uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.peer(id)
	p.followed = max(p.followed, number)
}

// admit notes that the leader has added a new replica.
func (b *peerBook) admit(id raft.ServerID, incarnation string, since uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.peer(id)
	p.admitted, p.since = incarnation, since
}

// get returns a copy of what is known of a replica.
func (b *peerBook) get(id raft.ServerID) peer {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := *b.peer(id)
	p.addrs = slices.Clone(p.addrs)
	return p
}

// addr is where a replica is, as far as this one knows; otherwise is for one that it does not know.
func (b *peerBook) addr(id raft.ServerID, otherwise string) string {
	if p := b.get(id); len(p.addrs) > 0 {
		return p.addrs[0]
	}
	return otherwise
}
