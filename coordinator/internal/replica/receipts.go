package replica

import (
	"io"
	"net"
	"time"
)

// raft gives each exchange a fixed deadline, which a large trainer state misses on a slow link. The sender
// cannot see progress by itself, because buffers on the way accept megabytes at once. A replica therefore
// writes receipts while it reads a long request, and each of them postpones the sender's deadline.

const (
	// receipt precedes the response. msgpack never uses this byte, so no response starts with it.
	receipt = 0xc1
	// receiptBytes is the part of a request that one receipt confirms. The first part must arrive within
	// raft's own deadline, and TLS delivers no less at a time.
	receiptBytes = 16 << 10
	// receiptTimeout is how long the next receipt or the response may take. It allows for retransmissions.
	receiptTimeout = 3 * ExchangeTimeout
)

// confirm writes a receipt if one is due, after the bytes read of a request have grown from before to after.
func confirm(c net.Conn, before, after int) error {
	if before/receiptBytes == after/receiptBytes {
		return nil
	}
	_, err := c.Write([]byte{receipt})
	return err
}

// progressConn is the sender's end of a connection. It is not safe for concurrent use.
type progressConn struct {
	net.Conn
	timeout time.Duration // The time that raft allowed for the current exchange.
	written int           // The bytes of its request so far.

	// skipped is nil until a receipt can arrive. It then gets the result of skipReceipts.
	skipped chan error
	first   [1]byte // The first byte of the response, once skipped has a result.
}

// SetDeadline implements net.Conn. raft calls it before each exchange.
func (c *progressConn) SetDeadline(t time.Time) error {
	c.timeout = time.Until(t)
	c.written = 0
	return c.Conn.SetDeadline(t)
}

// Write implements net.Conn. Receipts are read meanwhile, because a write can block for longer than the deadline.
func (c *progressConn) Write(p []byte) (int, error) {
	c.written += len(p)
	if c.written >= receiptBytes && c.skipped == nil {
		skipped, timeout := make(chan error, 1), max(c.timeout, receiptTimeout)
		c.skipped = skipped
		go func() { skipped <- c.skipReceipts(timeout) }()
	}
	return c.Conn.Write(p)
}

// skipReceipts reads up to the first byte of the response, and renews the deadline for each receipt.
func (c *progressConn) skipReceipts(timeout time.Duration) error {
	for {
		if _, err := io.ReadFull(c.Conn, c.first[:]); err != nil || c.first[0] != receipt {
			return err
		}
		if err := c.Conn.SetDeadline(time.Now().Add(timeout)); err != nil {
			return err
		}
	}
}

// Read implements net.Conn.
func (c *progressConn) Read(p []byte) (int, error) {
	if c.skipped == nil || len(p) == 0 {
		return c.Conn.Read(p)
	}

	err := <-c.skipped
	c.skipped = nil
	if err != nil {
		return 0, err
	}
	return copy(p, c.first[:]), nil
}
