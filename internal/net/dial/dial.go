package dial

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"
)

const (
	// lookupTimeout limits name resolution. It exceeds the five seconds after which a resolver
	// tries its next name server.
	lookupTimeout = 8 * time.Second
	// addressTimeout limits a connection attempt to one address. It allows for one TCP
	// retransmission.
	addressTimeout = 3 * time.Second
)

// Func connects to a HOST:PORT. ctx bounds the attempt only, not the connection.
type Func func(ctx context.Context, addr string) (net.Conn, error)

// Lookup returns the IP addresses of a host name, best first.
type Lookup func(ctx context.Context, host string) ([]string, error)

// Dialer makes TCP connections. The zero value uses the system resolver. It is safe for concurrent
// use.
type Dialer struct {
	// Lookup overrides the system resolver.
	Lookup Lookup
}

// Target is one resolved address of a HOST:PORT.
type Target struct {
	// Name is the HOST:PORT. TLS verifies the peer against its host.
	Name string
	// Addr is the IP:PORT to connect to, or empty if Name is unresolved.
	Addr string
}

// String returns the name, followed by the address if it differs.
func (t Target) String() string {
	if t.Addr == t.Name || t.Addr == "" {
		return t.Name
	}
	return t.Name + " (" + t.Addr + ")"
}

// Targets resolves addr (HOST:PORT) and returns one target per IP address. It returns a
// *ResolveError if the lookup fails.
func (d Dialer) Targets(ctx context.Context, addr string) ([]Target, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	if _, err := netip.ParseAddr(host); err == nil || host == "" { // An empty host means localhost.
		return []Target{{Name: addr, Addr: addr}}, nil
	}

	lookup := d.Lookup
	if lookup == nil {
		lookup = net.DefaultResolver.LookupHost
	}

	bounded, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	ips, err := lookup(bounded, host)
	if err == nil && len(ips) == 0 {
		err = errors.New("no addresses found")
	}
	if err != nil {
		return nil, &ResolveError{Host: host, Err: err}
	}

	targets := make([]Target, 0, len(ips))
	for _, ip := range ips {
		t := Target{Name: addr, Addr: net.JoinHostPort(ip, port)}
		if !slices.Contains(targets, t) {
			targets = append(targets, t)
		}
	}

	return targets, nil
}

// Dial connects to the first reachable address of addr (HOST:PORT), dividing any deadline of ctx
// among the addresses. For a host name, the error is a *ResolveError or a *ConnectError.
func (d Dialer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	targets, err := d.Targets(ctx, addr)
	if err != nil {
		return nil, err
	}

	failed := &ConnectError{Name: addr}
	for i, t := range targets {
		timeout := addressTimeout
		if deadline, ok := ctx.Deadline(); ok {
			targetsLeft := len(targets) - i
			timeout = min(timeout, time.Until(deadline)/time.Duration(targetsLeft))
		}
		conn, err := connect(ctx, t.Addr, timeout)
		if err == nil {
			return conn, nil
		}
		if t.Addr == t.Name {
			return nil, err // The error already includes the address.
		}

		failed.Attempts = append(failed.Attempts, Attempt{Addr: t.Addr, Err: err})
		if ctx.Err() != nil {
			break
		}
	}

	return nil, failed
}

// DialTarget returns a Func that always connects to t.Addr, so that gRPC can use t.Name as the
// authority.
func (d Dialer) DialTarget(t Target) Func {
	return func(ctx context.Context, _ string) (net.Conn, error) {
		conn, err := connect(ctx, t.Addr, addressTimeout)
		if err != nil && t.Addr != t.Name {
			err = &ConnectError{Name: t.Name, Attempts: []Attempt{{Addr: t.Addr, Err: err}}}
		}
		return conn, err
	}
}

// LocalIP returns the local IP address used to reach addr (HOST:PORT), without sending packets.
// Errors are as for Dial.
func (d Dialer) LocalIP(ctx context.Context, addr string) (string, error) {
	targets, err := d.Targets(ctx, addr)
	if err != nil {
		return "", err
	}

	failed := &ConnectError{Name: addr}
	for _, t := range targets {
		conn, err := new(net.Dialer).DialContext(ctx, "udp", t.Addr) // This only selects a route.
		if err != nil {
			failed.Attempts = append(failed.Attempts, Attempt{Addr: t.Addr, Err: err})
			continue
		}
		host, _, err := net.SplitHostPort(conn.LocalAddr().String())
		return host, errors.Join(err, conn.Close())
	}

	return "", failed
}

// connect connects to an IP:PORT within timeout.
func connect(ctx context.Context, addr string, timeout time.Duration) (net.Conn, error) {
	return (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", addr)
}
