package allreduce

import (
	"context"
	"net"
)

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

func (l *relayListener) Close() error {
	l.end()
	return nil
}

func (l *relayListener) Addr() net.Addr { return l.addr }
