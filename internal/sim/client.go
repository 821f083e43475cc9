package sim

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dptune/dpt/internal/dial"
)

const (
	// callTimeout bounds one call of a client, which then tries the next replica.
	callTimeout = 5 * time.Second
	// callPause is a client's pause after all replicas have failed it.
	callPause = 100 * time.Millisecond
)

// client is the machine of a user or an administrator. One goroutine uses it.
type client struct {
	world *world
	host  *host
	conns map[string]*grpc.ClientConn // by replica
}

func (w *world) newClient(name string) *client {
	return &client{world: w, host: &host{net: w.net, name: name}, conns: map[string]*grpc.ClientConn{}}
}

func (c *client) close() {
	for _, conn := range c.conns {
		conn.Close()
	}
}

// askInTurn asks one replica after another, from the given one, until ask reports an answer. It
// reports whether that was before the end of the run.
func (c *client) askInTurn(first int, ask func(context.Context, *grpc.ClientConn) (answered bool)) bool {
	replicas := c.world.plan.coordinators()
	for more := true; more; more = c.world.sleep(callPause) {
		for i := range replicas {
			ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
			answered := ask(ctx, c.connect(replicas[(first+i)%len(replicas)]))
			cancel()
			if answered {
				return true
			}
		}
	}
	return false
}

// connect returns the connection to a replica. It replaces one that has failed, which gRPC would
// try again only after a pause.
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
		panic(err) // the options are the same each time
	}
	c.conns[replica] = conn
	return conn
}
