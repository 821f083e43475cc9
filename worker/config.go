package worker

import (
	"context"
	"log/slog"
	"net"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/internal/net/download"
	"github.com/dptune/dpt/model"
)

// Config configures a worker. Coordinators and Listener are required.
type Config struct {
	// Coordinators lists the replicas as host:port. A name may resolve to several replicas, and TLS
	// verifies the name on each. Failed lookups are retried. One replica is enough, because the
	// worker learns the others' addresses.
	Coordinators []string
	// Endpoints, if not nil, holds Coordinators and the learned addresses, so that they can be
	// shared or cached.
	Endpoints *endpoints.Set
	ID        string       // Should be unique in the cluster; defaults to a random ID.
	Listener  net.Listener // Accepts all-reduce connections. Run closes it.
	// Advertise is the host:port at which peers reach Listener. It defaults to the listener's
	// address. Peers that cannot reach it connect through the coordinator.
	Advertise string
	// Readvertise, if not nil, returns the address that replaces Advertise in a session whose connection
	// has the given local address. A laptop may have changed networks since the previous session.
	Readvertise func(local net.Addr) string
	// Model is the local path of the backbone. If it is empty, the worker tries the coordinator's
	// path and then downloads the model into Cache.
	Model   string
	Cache   *download.Cache // Nil disables downloads.
	Options model.Options
	Version string // The build version, for logs and status.
	Logger  *slog.Logger
	// Stay makes the worker wait for the next job at the same address when one has finished, has failed
	// or has refused it. It keeps the backbone loaded if the next job has the same one.
	Stay bool
	// WaitTimeout, if not 0, limits the idle time since a step was committed or more workers were ready
	// than before; see [ErrNoCoordinator]. Loading, downloading and computing are not idle. With Stay, Run
	// returns the outcome of the last job if no other follows in time.
	WaitTimeout time.Duration
	// Waited is how long the caller has already waited for the coordinator, as for a certificate. It
	// counts toward the first WaitTimeout.
	Waited time.Duration
	// Observer, if not nil, receives the worker's activity.
	Observer Observer
	// SlowDownload, if not nil, is called once during a download that will take minutes, with the
	// model's path on the coordinator.
	SlowDownload func(path string)
	// Loaded, if not nil, is called with the path and the numerics class of each model that is loaded.
	// The path of the embedded model is empty.
	Loaded func(path, numerics string)

	Credentials Credentials
	// Lookup resolves host names. It defaults to the system resolver.
	Lookup func(ctx context.Context, host string) ([]string, error)

	// The remaining fields let the cluster simulation replace the environment. Leave them unset.

	// Dial replaces name resolution and TCP for all outgoing connections.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Open replaces model.Open.
	Open func(dir string, options model.Options) (backbone Backbone, err error)
	// Mark is called at each crash point; see [Marks].
	Mark func(point string)
	// Send intercepts each message after Hello. It may modify the message, or return false to drop
	// it.
	Send func(m *coordpb.WorkerMessage) bool
	// Corrupt receives the trained parameters before each model call, and may change them.
	Corrupt func(params []float32)
}

// Credentials secures a worker's connections. A nil field means no encryption.
type Credentials struct {
	// Coordinator secures the session. If it implements [Refuser] and every replica rejects the
	// first connection, Run fails. Later rejections are retried, because a certificate may be being
	// rotated, and so are those that a wrong clock explains.
	Coordinator credentials.TransportCredentials
	// FixedCA says that Coordinator can never trust another CA, as with a join token. No rotation can
	// then end the rejections, so Run fails once they have lasted a minute.
	FixedCA bool
	// AllReduceServer and AllReduceClient secure incoming and outgoing all-reduce connections. If
	// AllReduceClient implements [Refuser], the reason for a rejection is reported to the coordinator.
	AllReduceServer, AllReduceClient credentials.TransportCredentials
}

// Refuser is implemented by credentials that know why a connection was refused.
type Refuser interface {
	// Refusal returns and clears the reason why either side rejected the latest handshake with
	// addr, or returns nil.
	Refusal(addr string) error
}
