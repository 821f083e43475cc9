package replica_test

import (
	"errors"
	"io"
	"log/slog"
	"math"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/dptune/dpt/coordinator/internal/replicatest"
	"github.com/dptune/dpt/coordinator/replica"
)

// A client that is not a replica is rejected without affecting the replica.
func TestInvalidHandshake(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	rep := &replica.Replication{ID: "a", Peers: []replica.Peer{{ID: "a", Addr: addr}}, Listener: l}
	n, err := replica.Open(t.TempDir(), replica.Storage{}, rep, 0, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Stop()
	replicatest.AwaitLeadership(t, n)
	for name, say := range map[string]struct{ sent, helloResponse string }{
		"web":     {"GET / HTTP/1.1\r\n\r\n", ""},
		"newer":   {"dptraft\x7f", "the peer uses protocol 127"},
		"garbage": {replica.Handshake + strings.Repeat("\xff", 4096), ""},
	} {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, say.sent); err != nil {
			t.Fatal(err)
		}
		if err := c.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(c)
		if errors.Is(err, os.ErrDeadlineExceeded) || (len(got) > 0) != (say.helloResponse != "") ||
			!strings.Contains(string(got), say.helloResponse) {
			t.Errorf("%s: answered %q, %v; want %q and the connection closed", name, got, err, say.helloResponse)
		}
		c.Close()
	}
	replicatest.Commit(t, n, replicatest.Start(10)...)
}

// hostileLayer connects to a replica as another one of its cluster.
type hostileLayer struct {
	net.Listener
	to           *replica.Node
	knowsCluster bool
}

func (h hostileLayer) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", string(addr), timeout)
	if err != nil {
		return nil, err
	}
	return c, h.to.HandshakeAs(c, "b", h.knowsCluster)
}

// Raft traffic requires the cluster ID, and even a peer cannot block elections by sending the
// maximum term.
func TestAbsurdTerm(t *testing.T) {
	t.Parallel()
	s := newReplicaSet(t)
	n := s.start("a:1")
	s.commit(3)
	term := n.Term()
	for _, c := range []struct {
		knowsCluster bool
		want         string
	}{{false, "belongs to cluster"}, {true, "want one near this replica's"}} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		hostile := raft.NewNetworkTransport(hostileLayer{l, n, c.knowsCluster}, 1, time.Minute, io.Discard)
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("b"), Addr: []byte("b")}
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: header, Term: math.MaxUint64}
		vote := &raft.RequestVoteRequest{RPCHeader: header, Term: math.MaxUint64, LeadershipTransfer: true}
		at := raft.ServerAddress(s.listeners["a:1"])
		errs := []error{
			hostile.AppendEntries("a", at, heartbeat, new(raft.AppendEntriesResponse)),
			hostile.RequestVote("a", at, vote, new(raft.RequestVoteResponse)),
		}
		for _, err := range errs {
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("a message of the last term (cluster known: %v): %v, want %q", c.knowsCluster, err, c.want)
			}
		}
		if err := hostile.Close(); err != nil {
			t.Error(err)
		}
	}
	s.commit(4)
	if n.Term() != term {
		t.Errorf("term %d, want %d as before", n.Term(), term)
	}
}
