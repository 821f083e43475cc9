package httpserver

import (
	"bufio"
	"errors"
	"net"
	"sync"
	"time"
)

// recordTypeHandshake is the first byte of a TLS connection; no HTTP request begins with it.
const recordTypeHandshake = 0x16

// acceptRetry is the pause after a connection that could not be accepted.
const acceptRetry = 50 * time.Millisecond

// branch is one side of a listener that is split by what its connections begin with.
type branch struct {
	net.Listener
	conns  chan net.Conn
	closed <-chan struct{} // when the listener accepts no more
}

// split returns two listeners in place of one: for connections that begin in plain text, and for
// those that begin a TLS handshake. Closing either closes l. all counts the goroutines.
func split(l net.Listener, all *sync.WaitGroup) (plain, secure net.Listener) {
	closed := make(chan struct{})
	p := branch{l, make(chan net.Conn), closed}
	s := branch{l, make(chan net.Conn), closed}
	var silent sync.Map // connections that have sent nothing yet
	all.Go(func() {
		defer silent.Range(func(conn, _ any) bool { _ = conn.(net.Conn).Close(); return true })
		defer close(closed)
		for {
			conn, err := l.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil { // no file is left for it, for example
				time.Sleep(acceptRetry)
				continue
			}
			silent.Store(conn, nil)
			all.Go(func() {
				first := &begunConn{Conn: conn, r: bufio.NewReaderSize(conn, 16)}
				_ = conn.SetReadDeadline(time.Now().Add(headerTimeout)) // fails with the read
				b, err := first.r.Peek(1)
				silent.Delete(conn)
				if err != nil {
					conn.Close()
					return
				}
				_ = conn.SetReadDeadline(time.Time{})
				to := p.conns
				if b[0] == recordTypeHandshake {
					to = s.conns
				}
				select {
				case to <- first:
				case <-closed:
					conn.Close()
				}
			})
		}
	})
	return p, s
}

// Accept implements net.Listener.
func (b branch) Accept() (net.Conn, error) {
	select {
	case conn := <-b.conns:
		return conn, nil
	case <-b.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Each of the branches is closed.
func (b branch) Close() error {
	if err := b.Listener.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// begunConn is a connection whose first bytes are read already.
type begunConn struct {
	net.Conn
	r *bufio.Reader
}

func (c *begunConn) Read(p []byte) (int, error) { return c.r.Read(p) }
