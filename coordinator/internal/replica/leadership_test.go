package replica_test

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/internal/replica"
)

var header = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("c"), Addr: []byte("c")}

// An isolated leader cannot confirm its leadership, even while its lease is valid.
func TestConfirmLeadership(t *testing.T) {
	t.Parallel()
	s := newReplicaSet(t)
	s.startThree("1")
	var leader *replica.Node
	eventually(t, "a leader is confirmed", func() bool {
		leader = s.leader()
		return leader.ConfirmLeadership(t.Context()) == nil
	})

	for id := range s.open {
		if id != leader.ID() {
			s.stop(id)
		}
	}
	assert.ErrorIs(t, leader.ConfirmLeadership(t.Context()), replica.ErrDeposed, "without followers")
}

// A lagging candidate that received one heartbeat from a failed leader must still vote for the
// other survivor.
func TestCandidateForgetsDeadLeader(t *testing.T) {
	t.Parallel()
	s := newReplicaSet(t)
	s.startThree("1")
	s.commit(1)
	s.mustHave(1)
	s.stop("a")
	s.commit(5)
	term := s.leader().Term()
	s.stop("b", "c")
	a := s.start("a:1", "b:1", "c:1")
	a.Inject(&raft.AppendEntriesRequest{RPCHeader: header, Term: term + 10})
	a.Campaign()
	a.Inject(&raft.AppendEntriesRequest{RPCHeader: header, Term: term + 11})
	s.start("b:1", "c:1", "a:1")
	s.commit(6)
}
