package connlimit

import (
	"context"
	"errors"
	"net"
	"time"
)

const (
	// handshake is how many bytes are read from a stranger before its first call: a TLS handshake,
	// or the greeting of a protocol without calls. introduction is the same for each call, and so
	// bounds its first message. What a stranger sends beyond waits in the kernel's buffers.
	handshake    = 16 << 10
	introduction = 8 << 10
	// readCost is what a read takes from the allowance beside the bytes: gRPC reads frame by frame,
	// and a small one takes more memory than it has bytes.
	readCost = 128
	// strangerBuffer is the size of a stranger's read buffer.
	strangerBuffer = 2 << 10
)

// Conn is a connection through a Listener. One goroutine reads at a time.
type Conn struct {
	net.Conn
	listener *Listener
	from     string      // originOf its remote address
	timer    *time.Timer // calls overstay

	introduced chan struct{} // closed when it is no stranger's any more
	closed     chan struct{} // closed by Close

	isClosed bool // under the listener's mu
	called   bool // it has made a gRPC call; under the listener's mu

	// The reader's.
	call      context.Context // a stranger's latest gRPC call; nil before the first
	allowance int             // bytes that are still read from a stranger
	buffer    []byte          // what has been read lies between next and end
	next, end int
}

// addr is a remote address that leads back to its connection, through TLS and gRPC.
type addr struct {
	net.Addr
	conn *Conn
}

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return &addr{c.Conn.RemoteAddr(), c} }

// Introduce notes that the connection of a remote address is no stranger's. Addresses of other
// connections than a Listener's are left alone.
func Introduce(remote net.Addr) {
	a, ok := remote.(*addr)
	if !ok {
		return
	}
	l := a.conn.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.forget(a.conn) {
		close(a.conn.introduced)
	}
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.listener.mu.Lock()
	c.listener.forget(c)
	if !c.isClosed {
		c.isClosed = true
		close(c.closed)
	}
	c.listener.mu.Unlock()
	return c.Conn.Close()
}

// CloseWrite ends the stream to the peer, where the connection can.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// overstay closes the connection of a stranger whose time is up.
func (c *Conn) overstay() {
	c.listener.mu.Lock()
	was := c.listener.forget(c)
	c.listener.mu.Unlock()
	if was {
		c.listener.options.Logger.Debug("connection closed: nobody has introduced himself on it",
			"from", c.Conn.RemoteAddr().String(), "waited", c.listener.options.Patience)
		_ = c.Close()
	}
}

// Read implements net.Conn. Beyond a stranger's allowance it waits for the introduction.
func (c *Conn) Read(p []byte) (int, error) {
	introduced := c.isIntroduced()
	if !introduced && c.allowance <= 0 {
		select {
		case <-c.introduced:
		case <-c.closed:
			return 0, net.ErrClosed
		}
		introduced = true
	}
	if c.next == c.end && len(p) > 0 {
		size := strangerBuffer
		if introduced {
			size = c.listener.options.ReadBuffer
		}
		if introduced && len(p) >= size {
			return c.Conn.Read(p)
		}
		if len(c.buffer) < size {
			c.buffer = make([]byte, size)
		}
		n, err := c.Conn.Read(c.buffer[:size])
		c.next, c.end = 0, n
		if err != nil && n == 0 {
			return 0, err
		}
	}
	if !introduced {
		p = p[:min(len(p), c.allowance)]
		c.allowance -= readCost
	}
	n := copy(p, c.buffer[c.next:c.end])
	c.next += n
	c.allowance -= n
	return n, nil
}

// isIntroduced reports whether somebody has introduced himself.
func (c *Conn) isIntroduced() bool {
	select {
	case <-c.introduced:
		return true
	default:
		return false
	}
}
