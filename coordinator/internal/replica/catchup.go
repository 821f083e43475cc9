package replica

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// A replica that is admitted with an empty disk usually has the ID of a predecessor. It receives the log
// from the start, and raft acts on each configuration as it arrives, so for a while the replica takes
// itself for that predecessor. For example, if a was the only voter before the cluster grew, a new a could
// elect itself with the first entries alone, and lead the job from an early step. Such a replica therefore
// neither campaigns nor votes until it has the log up to its admission.

// never is a timeout that does not expire, and that raft can double without an overflow.
const never = 50 * 365 * 24 * time.Hour

// catchUp keeps a new replica out of elections.
type catchUp struct {
	node    *Node
	timeout time.Duration // timeout is the usual election timeout.
	until   atomic.Uint64 // until is the index that the log must reach, or 0 once elections are allowed.
}

// resume applies the restriction to the configuration of a raft that is about to start, if the previous
// process has not received the log up to since.
func (c *catchUp) resume(conf *raft.Config, snapshots raft.SnapshotStore, since uint64) error {
	c.timeout = conf.ElectionTimeout
	last, err := c.node.log.LastIndex()
	if err != nil || last >= since {
		return err
	}

	list, err := snapshots.List()
	if err != nil || len(list) > 0 && list[0].Index >= since {
		return err
	}

	conf.HeartbeatTimeout = never
	conf.ElectionTimeout = never
	c.until.Store(since)
	return nil
}

// begin restricts a running replica until its log reaches since.
func (c *catchUp) begin(since uint64) error {
	if since == 0 {
		return nil
	}
	err := c.setTimeouts(never)
	c.until.Store(since)
	return err
}

// isPending reports whether the log is still incomplete, or raft has not started yet.
func (c *catchUp) isPending() bool {
	return !c.node.hasStarted() || c.node.raft.LastIndex() < c.until.Load()
}

// endIfComplete lets the replica campaign once its log is complete. Call it periodically.
func (c *catchUp) endIfComplete() error {
	if c.until.Load() == 0 || c.isPending() {
		return nil
	}
	c.until.Store(0)
	return c.setTimeouts(c.timeout)
}

func (c *catchUp) setTimeouts(d time.Duration) error {
	return c.node.reconfigure(func(conf *raft.ReloadableConfig) {
		conf.HeartbeatTimeout = d
		conf.ElectionTimeout = d
	})
}

// denyVote answers a request for a vote while the log is incomplete, and reports whether it did so.
func (c *catchUp) denyVote(rpc raft.RPC) bool {
	if !c.isPending() {
		return false
	}

	switch rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		rpc.Respond(&raft.RequestVoteResponse{RPCHeader: ownHeader}, nil)
	case *raft.RequestPreVoteRequest:
		rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: ownHeader}, nil)
	default:
		return false
	}
	return true
}
