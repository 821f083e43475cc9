// Package connlimit guards ports that anybody can reach. A stranger is a connection on which nobody
// has introduced himself yet. A Listener bounds how many there are and what each costs, and leaves
// those who have introduced themselves alone.
package connlimit

import (
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Options are a Listener's; all are needed.
type Options struct {
	// Places bounds the number of strangers.
	Places int
	// Patience is how long a connection may stay a stranger's.
	Patience time.Duration
	// ReadBuffer is the size in bytes of the buffer for what comes after the introduction.
	ReadBuffer int
	Logger     *slog.Logger
}

// Listener accepts every connection as a stranger's, until Introduce or IntroduceCaller is called
// for it. When places run out a stranger goes, and not the newcomer: a random one of those from the
// address that has most of them. So no address can take the places of others, and whoever
// introduces himself at once finds one among any number of silent connections.
type Listener struct {
	net.Listener
	options Options

	mu        sync.Mutex // guards the fields below, and those of Conn that say so
	strangers map[*Conn]struct{}
	closed    bool
	displaced LogLimiter
}

// Listen guards l.
func Listen(l net.Listener, o Options) *Listener {
	return &Listener{Listener: l, options: o, strangers: map[*Conn]struct{}{}}
}

// Accept implements net.Listener. The connection is a *Conn.
func (l *Listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &Conn{
		Conn:       raw,
		listener:   l,
		from:       originOf(raw.RemoteAddr()),
		introduced: make(chan struct{}),
		closed:     make(chan struct{}),
		allowance:  handshake,
	}
	var gone *Conn
	logged := 0
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		_ = raw.Close()
		return nil, net.ErrClosed
	}
	if len(l.strangers) >= l.options.Places {
		gone = l.stranger()
		l.forget(gone)
		logged = l.displaced.Add()
	}
	l.strangers[c] = struct{}{}
	c.timer = time.AfterFunc(l.options.Patience, c.overstay)
	l.mu.Unlock()
	if gone != nil {
		_ = gone.Close() // whoever reads from it learns of it
	}
	if logged > 0 {
		l.options.Logger.Warn("connections closed to make room: nobody had introduced himself on them",
			"address", l.Addr().String(), "limit", l.options.Places, "closed", logged, "last_from", gone.from)
	}
	return c, nil
}

// Close implements net.Listener. It also closes the connections of strangers that have made no
// call: gRPC would wait for their handshakes.
func (l *Listener) Close() error {
	l.mu.Lock()
	l.closed = true
	var silent []*Conn
	for c := range l.strangers {
		if !c.called {
			silent = append(silent, c)
		}
	}
	l.mu.Unlock()
	for _, c := range silent {
		_ = c.Close()
	}
	return l.Listener.Close()
}

// stranger picks the one that goes. The caller holds mu.
func (l *Listener) stranger() *Conn {
	from, most := map[string]int{}, 0
	for c := range l.strangers {
		from[c.from]++
		most = max(most, from[c.from])
	}
	var candidates []*Conn
	for c := range l.strangers {
		if from[c.from] == most {
			candidates = append(candidates, c)
		}
	}
	return candidates[rand.IntN(len(candidates))]
}

// forget takes a connection from the strangers and reports whether it was one. The caller holds mu.
func (l *Listener) forget(c *Conn) (was bool) {
	if _, was = l.strangers[c]; was {
		delete(l.strangers, c)
		c.timer.Stop()
	}
	return was
}

// originOf names who shares places: a host, of IPv6 the network of 64 bits, which is what one is
// usually given.
func originOf(a net.Addr) string {
	at, err := netip.ParseAddrPort(a.String())
	if err != nil {
		if host, _, err := net.SplitHostPort(a.String()); err == nil {
			return host
		}
		return a.String()
	}
	ip := at.Addr().Unmap()
	if ip.Is6() {
		if network, err := ip.WithZone("").Prefix(64); err == nil {
			return network.String()
		}
	}
	return ip.String()
}
