package replica_test

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// follower returns the ID of a replica that does not lead, and the peers with which to restart it.
func (s *replicaSet) follower() (id string, peers []string) {
	if s.leader().ID() == "a" {
		return "b", []string{"b:1", "c:1", "a:1"}
	}
	return "a", []string{"a:1", "b:1", "c:1"}
}

func TestSnapshotCompletesReplay(t *testing.T) {
	s := newReplicaSet(t)
	s.startThree("1")
	s.commit(3)
	s.mustHave(3)

	id, peers := s.follower()
	require.NoError(t, s.open[id].Close())
	assert.True(t, s.start(peers...).Replayed())
}

// A deposed leader's log can end in more uncommitted entries than an idle cluster ever adds.
func TestDiscardedEntriesAreNotAwaited(t *testing.T) {
	s := newReplicaSet(t)
	s.startThree("1")
	s.commit(3)
	s.mustHave(3)

	id, peers := s.follower()
	n := s.open[id]
	last := n.HaltRaft()
	for i := range uint64(50) {
		require.NoError(t, n.StoreLog(&raft.Log{Index: last + 1 + i, Term: 1, Type: raft.LogCommand}))
	}
	s.stop(id)

	s.commit(4)
	eventually(t, "the replay ends", s.start(peers...).Replayed)
}
