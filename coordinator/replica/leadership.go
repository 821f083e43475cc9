package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/dptune/dpt/coordinator/fsm"
)

// transferTimeout bounds the hand-over of leadership on a clean stop.
const transferTimeout = 3 * time.Second

// ErrDeposed means that this replica does not lead any more. Whether its last proposals are
// committed is not known here: the next leader finds them in the log or not.
var ErrDeposed = errors.New("this replica does not lead any more")

// deposed reports whether raft's error means that this replica does not lead any more.
func deposed(err error) bool {
	for _, e := range []error{
		raft.ErrLeadershipLost,
		raft.ErrNotLeader,
		raft.ErrRaftShutdown,
		raft.ErrLeadershipTransferInProgress,
		raft.ErrAbortedByRestore,
	} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// Leadership receives true whenever this replica gains leadership and false whenever it loses it,
// in turn.
func (n *Node) Leadership() <-chan bool { return n.leadership }

// IsLeader reports whether this replica leads, as far as it knows.
func (n *Node) IsLeader() bool { return n.raft.State() == raft.Leader }

// Term is raft's current term.
func (n *Node) Term() uint64 { return n.raft.CurrentTerm() }

// Leader returns the id of the replica that leads, as far as this one knows, and the address where
// it takes workers; "" if unknown. A leader that has missed a few heartbeats is unknown too: it may
// be gone, and its successor is not elected yet.
func (n *Node) Leader() (id, workerAddr string) {
	_, lead := n.raft.LeaderWithID()
	if lead != n.id && time.Since(n.raft.LastContact()) > n.fresh {
		return "", ""
	}
	n.View(func(m *fsm.Machine) { workerAddr = m.WorkerAddr(string(lead)) })
	return string(lead), workerAddr
}

// Barrier waits until everything that an earlier leader may have committed is applied here. It
// returns ErrDeposed if this replica does not lead.
func (n *Node) Barrier() error {
	term := n.Term()
	if err := n.raft.Barrier(0).Error(); deposed(err) {
		return ErrDeposed
	} else if err != nil {
		return fmt.Errorf("apply the raft log: %w", err)
	}
	n.caughtUp.Store(term)
	return nil
}

// maxConfirmPause is the longest pause between two looks of ConfirmLeadership.
const maxConfirmPause = 20 * time.Millisecond

// ConfirmLeadership waits until the state machine is known to hold all that any leader had
// acknowledged before the call: a Barrier of this term has passed, and a majority has answered a
// heartbeat that left after the call (Ongaro's thesis, section 6.4). It writes nothing. It returns
// ErrDeposed if this replica does not lead, and ctx's error when that ends.
func (n *Node) ConfirmLeadership(ctx context.Context) error {
	term := n.Term()
	var sent uint64
	if !n.Alone() && n.IsLeader() {
		sent = n.transport.appends.Load()
		// This sends the heartbeats. Its verdict also counts those that were under way before.
		n.raft.VerifyLeader()
	}
	for pause := time.Millisecond / 4; ; pause = min(2*pause, maxConfirmPause) {
		confirmed := n.caughtUp.Load() == term && n.isFollowedAfter(sent)
		if !n.IsLeader() || n.Term() != term {
			return ErrDeposed
		}
		if confirmed {
			return nil
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// isFollowedAfter reports whether a majority of the voters has taken this replica for the leader in
// an append after the one of a number.
func (n *Node) isFollowedAfter(number uint64) bool {
	voters, following := 0, 0
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		if voters++; s.ID == n.id || n.book.get(s.ID).followed > number {
			following++
		}
	}
	return 2*following > voters
}

// forgetSilentLeader frees a candidate of a leader that has fallen silent. In raft 1.7, a candidate
// that was told to stand at once stays one when a leader's heartbeat comes, remembers that leader
// for good, and refuses every other replica its vote.
func (n *Node) forgetSilentLeader() {
	if addr, _ := n.raft.LeaderWithID(); addr != "" && n.raft.State() == raft.Candidate {
		n.transport.campaign()
	}
}

// HandOver gives leadership to another replica, if this one has it and there is another. It waits
// at most transferTimeout for that.
func (n *Node) HandOver(logger *slog.Logger) {
	if n.Alone() || !n.IsLeader() {
		return
	}
	const failed = "leadership was not handed over; the other replicas will elect a leader"
	done := make(chan error, 1)
	go func() { done <- n.raft.LeadershipTransfer().Error() }()
	select {
	case err := <-done:
		if err != nil {
			logger.Warn(failed, "reason", err)
		}
	case <-time.After(transferTimeout):
		logger.Warn(failed, "waited", transferTimeout)
	}
}
