package replica

import (
	"fmt"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// Peer is a replica of the coordinator.
type Peer struct {
	ID   string
	Addr string // Addr is the replica's raft HOST:PORT.
}

// Peers is a list of replicas.
type Peers []Peer

// String returns each replica as ID=HOST:PORT, separated by commas.
func (peers Peers) String() string {
	entries := make([]string, len(peers))
	for i, p := range peers {
		entries[i] = p.ID + "=" + p.Addr
	}
	return strings.Join(entries, ",")
}

// Replication configures a replica of a replicated coordinator.
type Replication struct {
	// ID identifies this replica and must appear in Peers.
	ID string
	// Peers lists all replicas and must be equal on each. These addresses take precedence over
	// those in the log, so that replicas can move. The leader adds a listed peer that starts
	// without a log.
	Peers []Peer
	// Join disables bootstrap, so the replica waits to be added to an existing cluster.
	Join bool
	// Listener accepts connections from peers. The replica closes it.
	Listener net.Listener
	// Dial connects to peers. The default is plain TCP. If its errors for a majority of the replicas
	// wrap [ErrOtherCA] before there has been a leader, the replica stops.
	Dial DialFunc
	// WorkerAddr is the HOST:PORT advertised to workers. It defaults to the listen address.
	WorkerAddr string
	// ElectionTimeout defaults to DefaultElectionTimeout.
	ElectionTimeout time.Duration
	// Credentials secure requests to the leader's gRPC port. If nil, they are unencrypted.
	Credentials credentials.TransportCredentials
}

// LeaderCredentials returns Credentials, or insecure credentials if r or the field is nil.
func (r *Replication) LeaderCredentials() credentials.TransportCredentials {
	if r == nil || r.Credentials == nil {
		return insecure.NewCredentials()
	}
	return r.Credentials
}

// addr is the address of this replica among the peers.
func (r *Replication) addr() (string, error) {
	for _, p := range r.Peers {
		if p.ID == r.ID {
			return p.Addr, CheckName(r.ID)
		}
	}
	return "", fmt.Errorf("replica %s is not among the %d peers; add it to the list", r.ID, len(r.Peers))
}
