package replica_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/internal/fixture"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/leader"
	"github.com/dptune/dpt/coordinator/internal/replica"
)

// openThree starts three replicas. The test closes them at its end.
func openThree(t *testing.T) []*replica.Node {
	t.Helper()
	var peers []replica.Peer
	var listeners []net.Listener
	for i := range 3 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		listeners = append(listeners, l)
		peers = append(peers, replica.Peer{ID: fmt.Sprint(i), Addr: l.Addr().String()})
	}

	var nodes []*replica.Node
	for i, p := range peers {
		rep := &replica.Replication{ID: p.ID, Peers: peers, Listener: listeners[i]}
		n, err := replica.Open(t.TempDir(), replica.Storage{}, rep, 0, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		t.Cleanup(func() {
			assert.NoError(t, n.Close())
		})
		nodes = append(nodes, n)
	}

	return nodes
}

// eventually waits until a condition holds.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for began := time.Now(); !condition(); time.Sleep(time.Millisecond) {
		require.LessOrEqualf(t, time.Since(began), time.Minute, "after a minute: %s is not so", what)
	}
}

// A leader removed while its state machine lags must still resolve its pending proposals and the
// removal.
func TestRemovedLeaderAnswers(t *testing.T) {
	t.Parallel()
	for !removeLeader(t) {
		t.Log("the leader was deposed before its removal; retrying with new replicas")
	}
}

// removeLeader reports false if the leader was deposed before its removal, which can happen under
// load.
func removeLeader(t *testing.T) bool {
	nodes := openThree(t)
	var leader *replica.Node
	eventually(t, "one of three leads", func() bool {
		for _, n := range nodes {
			if n.IsLeader() && n.Barrier() == nil {
				leader = n
			}
		}
		return leader != nil
	})

	// The state machine applies nothing as long as View runs.
	var answers []chan error
	helloResponse := func(wait func() error) {
		c := make(chan error, 1)
		answers = append(answers, c)
		go func() { c <- wait() }()
	}

	leader.View(func(*fsm.Machine) {
		for _, e := range append(fixture.Start(10), fixture.Steps(1, 4, 8)...) {
			helloResponse(leader.Propose(e).Wait)
		}
		helloResponse(func() (err error) {
			// This simulates an overloaded machine.
			for err = replica.ErrNoMajority; errors.Is(err, replica.ErrNoMajority); {
				err = leader.Membership().Remove(t.Context(), leader.ID())
			}
			return err
		})
		eventually(t, "the removed replica does not lead", func() bool { return !leader.IsLeader() })
	})

	for i, c := range answers {
		select {
		case err := <-c:
			if errors.Is(err, replica.ErrDeposed) {
				return false
			}
			assert.NoErrorf(t, err, "request %d of %d", i+1, len(answers))
		case <-time.After(time.Minute):
			require.FailNow(t, fmt.Sprintf("request %d of %d has no answer; the last is the removal",
				i+1, len(answers)))
		}
	}

	eventually(t, "the removed replica has stopped", leader.Stopped)
	eventually(t, "another replica leads", func() bool {
		for _, n := range nodes {
			if n != leader && n.IsLeader() && n.Barrier() == nil {
				members, err := n.Membership().Members()
				require.NoError(t, err)
				require.Len(t, members, 2)
				require.False(t, n.Stopped())

				return true
			}
		}
		return false
	})

	return true
}

func TestEndedJobAdmitsAnEmptyReplicaOnlyIfItStays(t *testing.T) {
	t.Parallel()
	for _, stays := range []bool{false, true} {
		s := newReplicaSet(t)
		s.startThree("1")
		s.commit(1)
		s.mustHave(1)
		if !stays {
			for _, n := range s.open {
				n.Membership().CloseAtEnd()
			}
		}
		eventually(t, "the job has ended", func() bool {
			current := s.leader()
			return current.Status().Over || current.Propose(leader.JobFailedEntry(1, "NaN")).Wait() == nil
		})

		s.stop("c")
		s.wipe("c")
		next := s.start("c:1", "a:1", "b:1")
		eventually(t, "the leader has probed the replica", func() bool {
			return s.leader().Membership().AdmitNew(t.Context(), "c") == nil
		})
		if stays {
			s.mustHave(1)
		} else {
			assert.Contains(t, next.WaitsFor(t.Context()), "their job has ended")
			assert.Empty(t, next.Cluster())
		}
	}
}
