package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/dptune/dpt/internal/connlimit"
	"github.com/dptune/dpt/internal/dial"
)

const (
	// maxUngreeted bounds the connections to the raft port on which no greeting has come yet.
	maxUngreeted = 64
	// maxRaftRequest bounds what a peer may send before it waits for an answer: a few appends, or a
	// snapshot.
	maxRaftRequest = maxSnapshot + 64<<20
)

// DialFunc connects to another replica's address.
type DialFunc = dial.Func

// raftStream is raft's StreamLayer over a listener and a dialer of the caller's, which may be TLS.
// Its addresses are the replicas' ids. It owns every connection: Close closes them all, so that no
// goroutine of raft's waits for a peer.
type raftStream struct {
	net.Listener
	id     raftAddr
	dial   DialFunc
	book   *peerBook
	hello  func(to raft.ServerID) *hello // the greeting to a replica
	judge  func(*hello) *answer          // the answer to one
	logger *slog.Logger

	mu      sync.Mutex // guards the fields below
	conns   map[*raftConn]struct{}
	closed  bool
	refused connlimit.LogLimiter // greetings
}

// raftAddr is a replica's id in the place of its address.
type raftAddr string

func (raftAddr) Network() string  { return "tcp" }
func (a raftAddr) String() string { return string(a) }

func newRaftStream(n *Node, rep *Replication) *raftStream {
	s := &raftStream{
		Listener: connlimit.Listen(rep.Listener, connlimit.Options{
			MaxPending:       maxUngreeted,
			HandshakeTimeout: 2 * greetingTimeout,
			ReadBuffer:       4 << 10, // raft has a buffer of its own
			Logger:           n.logger,
		}),
		id:     raftAddr(n.id),
		dial:   rep.Dial,
		book:   n.book,
		hello:  n.hello,
		judge:  n.judge,
		logger: n.logger,
		conns:  map[*raftConn]struct{}{},
	}
	if s.dial == nil {
		s.dial = dial.Dialer{}.Dial
	}
	return s
}

// Addr implements net.Listener.
func (s *raftStream) Addr() net.Addr { return s.id }

// Accept implements net.Listener. It does not wait for the greeting, which the connection's first
// Read checks, so that a silent stranger holds up nobody.
func (s *raftStream) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return s.register(&raftConn{Conn: c, stream: s, awaitsGreeting: true})
}

// logRefused logs why a greeting was refused, if it is time for a line.
func (s *raftStream) logRefused(from net.Addr, reason error) {
	s.mu.Lock()
	refused := s.refused.Add()
	s.mu.Unlock()
	if refused > 0 {
		s.logger.Warn("connections to the raft port refused",
			"refused", refused, "last_from", from.String(), "reason", reason)
	}
}

// Dial implements raft.StreamLayer.
func (s *raftStream) Dial(id raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, _, err := s.connect(ctx, raft.ServerID(id))
	if err != nil {
		return nil, err
	}
	return s.register(&raftConn{Conn: c, stream: s})
}

// connect connects to a replica at the first of its addresses where it answers the greeting. The
// error names each address with its reason; it wraps a *refusedError if the replica was there and
// refuses. ctx has a deadline.
func (s *raftStream) connect(ctx context.Context, id raft.ServerID) (net.Conn, *answer, error) {
	addrs := s.book.get(id).addrs
	if len(addrs) == 0 {
		return nil, nil, fmt.Errorf("no address of replica %s is known", id)
	}
	var failed error
	for i, addr := range addrs {
		// What time is left is for this address and those after it.
		deadline, _ := ctx.Deadline()
		deadline = time.Now().Add(time.Until(deadline) / time.Duration(len(addrs)-i))
		c, a, err := s.connectTo(ctx, id, addr, deadline)
		if err == nil {
			s.book.found(id, addr)
			return c, a, nil
		}
		failed = errors.Join(failed, fmt.Errorf("%s: %w", addr, err))
	}
	return nil, nil, failed
}

// connectTo connects to a replica at one address.
func (s *raftStream) connectTo(
	ctx context.Context, id raft.ServerID, addr string, deadline time.Time,
) (net.Conn, *answer, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	c, err := s.dial(ctx, addr)
	if err != nil {
		return nil, nil, err
	}
	a, err := greet(c, s.hello(id), deadline)
	if err != nil {
		return nil, nil, errors.Join(err, c.Close())
	}
	return c, a, nil
}

// register makes Close close the connection, or closes it if that is over.
func (s *raftStream) register(c *raftConn) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.Join(net.ErrClosed, c.Conn.Close())
	}
	s.conns[c] = struct{}{}
	return c, nil
}

// Close implements net.Listener. It closes all connections too.
func (s *raftStream) Close() error {
	s.mu.Lock()
	s.closed = true
	conns := s.conns
	s.conns = nil
	s.mu.Unlock()
	err := s.Listener.Close()
	for c := range conns {
		_ = c.Conn.Close() // what it was sending is lost either way
	}
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// raftConn is one connection between replicas. raft reads it from one goroutine at a time.
type raftConn struct {
	net.Conn
	stream *raftStream

	awaitsGreeting bool // the next Read has to check the greeting; only Read uses it

	mu   sync.Mutex
	read int // bytes since the last write; under mu
}

// Read implements net.Conn.
func (c *raftConn) Read(p []byte) (int, error) {
	if c.awaitsGreeting {
		if err := c.takeGreeting(); errors.Is(err, errAsked) {
			return 0, io.EOF
		} else if err != nil {
			c.stream.logRefused(c.RemoteAddr(), err)
			return 0, err
		}
		c.awaitsGreeting = false
		connlimit.Admit(c.RemoteAddr())
	}
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	c.read += n
	read := c.read
	c.mu.Unlock()
	if read > maxRaftRequest {
		return 0, fmt.Errorf("replica at %s sent %d bytes without waiting for an answer, want at most %d",
			c.RemoteAddr(), read, maxRaftRequest)
	}
	return n, err
}

// errAsked ends the connection of a replica that wanted the answer only.
var errAsked = errors.New("the replica only asked")

// takeGreeting reads the peer's greeting and answers it. A stranger gets no answer.
func (c *raftConn) takeGreeting() error {
	if err := c.Conn.SetDeadline(time.Now().Add(greetingTimeout)); err != nil {
		return err
	}
	h, err := readHello(c.Conn)
	if errors.Is(err, errOtherVersion) {
		_, werr := c.Conn.Write(frame(nil, &answer{Replica: string(c.stream.id), Refusal: err.Error()}))
		return errors.Join(err, werr)
	} else if err != nil {
		return err
	}
	a := c.stream.judge(h)
	_, err = c.Conn.Write(frame(nil, a))
	switch {
	case err != nil:
		return fmt.Errorf("answer replica %s: %w", h.From, err)
	case h.Cluster == "":
		return errAsked
	case a.Refusal != "":
		return fmt.Errorf("replica %s: %w", h.From, &refusedError{*a})
	}
	return c.Conn.SetDeadline(time.Time{})
}

// Write implements net.Conn.
func (c *raftConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	c.read = 0
	c.mu.Unlock()
	return c.Conn.Write(p)
}

// Close implements net.Conn.
func (c *raftConn) Close() error {
	c.stream.mu.Lock()
	delete(c.stream.conns, c)
	c.stream.mu.Unlock()
	return c.Conn.Close()
}
