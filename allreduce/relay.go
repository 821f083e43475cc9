package allreduce

import (
	"context"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/internal/dial"
)

const (
	// directTimeout is how long a direct connection may take before the relay is used. It allows
	// for one lost packet, which TCP sends again after a second.
	directTimeout = 2 * time.Second
	// relayMemory is how long later connections to an unreachable address go straight to the relay.
	relayMemory = 10 * time.Minute
)

// client returns an unconnected gRPC client for a peer.
func (n *Node) client(peer Member) (*grpc.ClientConn, error) {
	connect := func(ctx context.Context, _ string) (net.Conn, error) { return n.dial(ctx, peer) }
	return dial.Client(peer.Addr, connect, dialOptions(n.config)...)
}

// dial connects to a peer directly or, if that fails, through Config.Relay.
func (n *Node) dial(ctx context.Context, peer Member) (net.Conn, error) {
	addr := peer.Addr
	if n.config.Relay == nil {
		return n.config.Dial(ctx, addr)
	}
	if peer.Relayed {
		conn, err := n.config.Relay(ctx, peer.ID)
		return conn, plainError(err)
	}

	direct := n.directFailure(addr)
	known := true
	if direct == nil {
		bounded, cancel := context.WithTimeout(ctx, directTimeout)
		defer cancel()
		conn, err := n.config.Dial(bounded, addr)
		if err == nil || ctx.Err() != nil {
			return conn, err
		}
		direct = err
		known = false
	}

	conn, err := n.config.Relay(ctx, peer.ID)
	n.mu.Lock()
	defer n.mu.Unlock()

	switch {
	case err != nil && ctx.Err() == nil:
		delete(n.unreachable, addr) // The peer may be down, and reachable when it returns.
	case !known:
		n.unreachable[addr] = failedDial{direct, time.Now()}
	}

	if err != nil {
		return nil, fmt.Errorf("%w; through the relay: %v", direct, plainError(err))
	}
	if !known {
		n.log.Info("relaying all-reduce traffic to a peer that accepts no connections", "peer", addr, "reason", direct)
	}

	return conn, nil
}

// failedDial is the latest failure of a direct connection.
type failedDial struct {
	err error
	at  time.Time
}

// directFailure returns the error of a recent direct connection to addr, or nil.
func (n *Node) directFailure(addr string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other, f := range n.unreachable {
		if time.Since(f.at) > relayMemory {
			delete(n.unreachable, other)
		}
	}
	return n.unreachable[addr].err
}

// Serve treats a connection that a peer's Config.Relay requested like one from Config.Listener,
// including authentication. It closes conn if the node is closed.
func (n *Node) Serve(conn net.Conn) {
	select {
	case n.relayed <- conn:
	case <-n.served:
		conn.Close()
	}
}

// relayListener accepts the connections that are passed to Node.Serve.
type relayListener struct {
	conns <-chan net.Conn
	addr  net.Addr
	life  context.Context
	end   context.CancelFunc
}

func (l *relayListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.life.Done():
		return nil, net.ErrClosed
	}
}

func (l *relayListener) Close() error   { l.end(); return nil }
func (l *relayListener) Addr() net.Addr { return l.addr }
