package replica

import (
	"net"
	"time"
)

const (
	// writeChunk is the most bytes that must be written within one timeout.
	writeChunk = 32 << 10
	// A response waits for the end of the request, of which the kernel may still hold maxBuffered
	// bytes. They are assumed to drain at minDrainRate bytes per second.
	maxBuffered, minDrainRate = 4 << 20, 32 << 10
)

// progressConn turns the deadline that raft sets for an exchange into a timeout that each write
// renews. An entry with a large trainer state can then cross a slow link. It is not safe for
// concurrent writes.
type progressConn struct {
	net.Conn
	timeout time.Duration // The time that the latest deadline allowed, or 0 if there is none.
	written int           // The bytes written since that deadline was set.
}

// SetDeadline implements net.Conn.
func (c *progressConn) SetDeadline(t time.Time) error {
	c.timeout = max(0, time.Until(t))
	c.written = 0
	return c.Conn.SetDeadline(t)
}

// Write implements net.Conn.
func (c *progressConn) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		end := min(n+writeChunk, len(p))
		var size int
		size, err = c.Conn.Write(p[n:end])
		n += size
		c.written += size
		if err == nil && c.timeout > 0 && c.written >= writeChunk {
			drain := time.Duration(min(c.written, maxBuffered)) * time.Second / minDrainRate
			err = c.Conn.SetDeadline(time.Now().Add(c.timeout + drain))
		}
	}
	return n, err
}
