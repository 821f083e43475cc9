package jobcmd

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/dptune/dpt/internal/dial"
)

// lingerLimit bounds how long the end of a connection may take.
const lingerLimit = 200 * time.Millisecond

// lingeringConn reads what has come when it is closed. Else the kernel resets the connection, and
// kubectl port-forward prints an error at the end of each command.
type lingeringConn struct{ net.Conn }

// lingering makes connections that end without a reset.
func lingering(connect dial.Func) dial.Func {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		c, err := connect(ctx, addr)
		if err != nil {
			return nil, err
		}
		return lingeringConn{c}, nil
	}
}

func (c lingeringConn) Close() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil &&
		c.SetReadDeadline(time.Now().Add(lingerLimit)) == nil {
		_, _ = io.Copy(io.Discard, c.Conn) // until the peer closes its side
	}
	return c.Conn.Close()
}
