package replica_test

import (
	"slices"
	"testing"
)

func TestLeaderKnowsAdvertisedAddresses(t *testing.T) {
	s := newReplicaSet(t)
	mustList := func(want ...string) {
		t.Helper()
		slices.Sort(want)
		eventually(t, "the leader lists the addresses", func() bool {
			return slices.Equal(want, slices.Sorted(slices.Values(s.leader().Membership().WorkerAddrs())))
		})
	}

	s.startThree("1")
	s.commit(1)
	s.mustHave(1)
	mustList("public-a:1", "public-b:1", "public-c:1")

	id, peers := s.follower()
	s.stop(id)
	s.start(id+":2", peers[1], peers[2])
	mustList("public-"+id+":2", "public-"+peers[1], "public-"+peers[2])

	// On a busy machine, the leader may be deposed before or after it commits the removal.
	eventually(t, "the replica is removed", func() bool {
		membership := s.leader().Membership()
		if membership.Remove(t.Context(), id) == nil {
			return true
		}
		members, err := membership.Members()
		return err == nil && len(members) == 2
	})
	mustList("public-"+peers[1], "public-"+peers[2])
}
