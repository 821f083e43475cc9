package replica

import (
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// What the tests in package replica_test see of the inside.

// ErrDamaged is errCorrupt.
var ErrDamaged = errCorrupt

const (
	SnapshotExt = snapshotExt
	Greeting    = handshakeMagic
)

// ApplyRaw puts data into the log as it is.
func (n *Node) ApplyRaw(data []byte) error { return n.raft.Apply(data, 0).Error() }

// Stop stops the replica without a snapshot, as a crash would.
func (n *Node) Stop() error { return n.stop() }

// CloseStore closes the log's file under the replica.
func (n *Node) CloseStore() error { return n.log.store.Close() }

// StoreLog writes an entry into the log's file, without raft.
func (n *Node) StoreLog(l *raft.Log) error { return n.log.StoreLog(l) }

// LogPath is the path of the log's file.
func (n *Node) LogPath() string { return n.log.path }

// GreetAs greets this replica on a connection as another one of its cluster would. Without the
// cluster's identity it is one that only asks.
func (n *Node) GreetAs(c net.Conn, id string, knowsCluster bool) error {
	h := n.hello(n.id)
	h.From, h.Addr, h.Incarnation = id, "nowhere:1", ""
	if !knowsCluster {
		h.Cluster, h.InitialMembers = "guessed", nil
	}
	_, err := handshake(c, h, time.Now().Add(time.Minute))
	return err
}

// Configuration is the latest one that this replica has.
func (n *Node) Configuration() []raft.Server {
	return n.raft.GetConfiguration().Configuration().Servers
}

// Campaign has raft stand for election at once, as a leader that hands over does.
func (n *Node) Campaign() { n.transport.campaign() }

// Tell passes a message to raft as if another replica had sent it, and returns the response.
func (n *Node) Tell(message any) any { return n.transport.inject(message) }
