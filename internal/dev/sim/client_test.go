package sim

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dptune/dpt/internal/net/dial"
)

const (
	// callTimeout bounds one call of a client, which then tries the next replica.
	callTimeout = 5 * time.Second
	// callPause is a client's delay after all replicas have failed.
	callPause = 100 * time.Millisecond
)

// client is a simulated user or administrator. It is not safe for concurrent use.
type client struct {
	world *world
	host  *host
	conns map[string]*grpc.ClientConn
}

func (w *world) newClient(name string) *client {
	return &client{world: w, host: &host{net: w.net, name: name}, conns: map[string]*grpc.ClientConn{}}
}

func (c *client) close() {
	for _, conn := range c.conns {
		conn.Close()
	}
}

// tryReplicas tries the replicas in round-robin order until one responds. It returns false if the
// run ends first.
func (c *client) tryReplicas(first int, request func(context.Context, *grpc.ClientConn) (answered bool)) bool {
	replicas := c.world.plan.machines()
	for more := true; more; more = c.world.sleep(callPause) {
		for i := range replicas {
			ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
			answered := request(ctx, c.connect(replicas[(first+i)%len(replicas)]))
			cancel()
			if answered {
				return true
			}
		}
	}

	return false
}

// connect returns a connection to a replica. It replaces failed connections to bypass gRPC's
// backoff.
func (c *client) connect(replica string) *grpc.ClientConn {
	if conn := c.conns[replica]; conn != nil {
		if conn.GetState() == connectivity.Ready {
			return conn
		}
		conn.Close()
	}

	conn, err := dial.Client(addressOf(replica, workerPort).String(), c.host.dial,
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		panic(err) // The options are the same each time.
	}

	c.conns[replica] = conn
	return conn
}
