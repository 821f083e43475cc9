// Package client watches the job of a running coordinator, and downloads its outputs.
//
// A [Client] sends every request to the current raft leader. It follows redirects, relays through a
// follower if the leader's address is unreachable, and retries during elections. It learns the
// other replicas' addresses from each response, so one address is enough.
//
// A client belongs to the first job that it sees, also after that job has been resumed. If another
// job takes over the address, as in a shell loop, requests fail with [ErrOtherJob].
//
// See [github.com/dptune/dpt/worker/train] for an introduction to the Go API.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/internal/clock"
	"github.com/dptune/dpt/internal/net/dial"
)

const (
	defaultTimeout      = 15 * time.Second // A membership change can take as long as an election.
	defaultRetryTimeout = 3 * time.Second
	maxRedirects        = 5
	maxResponseBytes    = 64 << 20 // This fits a job with thousands of evaluations.
	keepaliveInterval   = 10 * time.Second

	// An outage is first logged after firstWarning, so that ordinary elections are not reported.
	firstWarning    = 5 * time.Second
	warningInterval = 30 * time.Second
)

// RetryForever is the [Config.RetryTimeout] that retries until the context is canceled.
const RetryForever time.Duration = math.MaxInt64

// Config configures a [Client]. Only Addrs is required.
type Config struct {
	// Addrs lists one or more replicas as HOST:PORT. A host may resolve to several replicas.
	Addrs []string
	// Endpoints, if not nil, replaces Addrs, so that learned addresses can be shared or cached.
	Endpoints *endpoints.Set
	// Credentials secure the connections; see package auth. If nil, connections are plaintext.
	Credentials credentials.TransportCredentials
	// Token or Secret, if not nil, replaces Credentials. Secret takes precedence.
	Token  *auth.Token
	Secret *auth.Secret
	// AcceptJob, if not nil, reports whether the first job that the client sees is the intended one.
	// It receives the ID that the job had before it was ever resumed.
	AcceptJob func(id string) bool
	// AnyJob makes the client follow whichever job has the address. It suits only a display.
	AnyJob bool
	// Timeout limits one unary request to one replica. The default is 15 seconds.
	Timeout time.Duration
	// RetryTimeout is how long to retry while no leader is available. The default is 3 seconds.
	// Credentials that every replica rejects are not retried.
	RetryTimeout time.Duration
	// Lookup resolves host names. If nil, the system resolver is used.
	Lookup func(ctx context.Context, host string) ([]string, error)
	// Logger receives warnings about outages. If nil, nothing is logged.
	Logger *slog.Logger
}

// Client is a leader-following coordinator client. It is safe for concurrent use. Each request uses
// its own connection, so a Client does not need to be closed.
//
// Client implements [grpc.ClientConnInterface] for unary and server-streaming RPCs. Use a generated
// stub, such as coordpb.NewReplicasClient(c), for RPCs that have no method here.
type Client struct {
	cfg       Config
	dialer    dial.Dialer
	member    *auth.Member           // member is nil unless a token provides the credentials.
	lastRoute atomic.Pointer[route]  // The last route that reached the leader is tried first.
	jobID     atomic.Pointer[string] // jobID is the original ID of the client's job, once it has seen one.
}

// New returns a client for the replicas in cfg. It does not connect.
func New(cfg Config) (*Client, error) {
	if cfg.Endpoints == nil {
		cfg.Endpoints = endpoints.New(cfg.Addrs, "")
	}

	addrs := cfg.Endpoints.Addrs()
	if len(addrs) == 0 {
		return nil, errors.New("no coordinator address; set Config.Addrs")
	}

	for _, addr := range addrs {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return nil, fmt.Errorf("coordinator %w", err)
		}
	}

	if cfg.Timeout < 0 || cfg.RetryTimeout < 0 {
		return nil, errors.New("timeouts must not be negative")
	}

	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	cfg.RetryTimeout = cmp.Or(cfg.RetryTimeout, defaultRetryTimeout)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))

	c := &Client{cfg: cfg, dialer: dial.Dialer{Lookup: cfg.Lookup}}
	switch {
	case cfg.Secret != nil:
		secure, err := cfg.Secret.Transport(cfg.Logger)
		if err != nil {
			return nil, err
		}
		c.cfg.Credentials = secure.CoordinatorCredentials()
	case cfg.Token != nil:
		c.member = auth.NewMember(auth.JoinConfig{Addrs: addrs, Token: *cfg.Token, Connect: c.withCredentials})
		c.cfg.Credentials = c.member.CoordinatorCredentials()
	case cfg.Credentials == nil:
		c.cfg.Credentials = insecure.NewCredentials()
	}
	return c, nil
}

// withCredentials returns a client for the same replicas that does not retry.
func (c *Client) withCredentials(creds credentials.TransportCredentials) (grpc.ClientConnInterface, error) {
	cfg := c.cfg
	cfg.Token = nil
	cfg.Credentials = creds
	cfg.RetryTimeout = time.Nanosecond
	return New(cfg)
}

// redeemToken obtains or renews the certificate of a client that has a token.
func (c *Client) redeemToken(ctx context.Context) error {
	if c.member == nil {
		return nil
	}
	return c.member.Refresh(ctx)
}

// route is one way to reach the leader.
type route struct {
	name    string // name is the HOST:PORT that the certificate must be valid for.
	label   string // label identifies the replica in errors.
	connect dial.Func
	relay   bool // relay makes a follower forward the request to the leader.
}

func (c *Client) routeTo(t dial.Target) route {
	return route{name: t.Name, label: t.String(), connect: c.dialer.DialTarget(t)}
}

// request performs RPCs on a connection to one replica. It is responsible for closing conn.
type request func(ctx context.Context, conn *grpc.ClientConn) error

// unary adapts call to a request that is limited by Config.Timeout.
func (c *Client) unary(call func(context.Context, grpc.ClientConnInterface) error) request {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		defer conn.Close()
		ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
		defer cancel()
		return call(ctx, conn)
	}
}

// do sends req to the leader and retries with exponential backoff while none is available.
func (c *Client) do(ctx context.Context, req request) error {
	policy := backoff.NewExponentialBackOff()
	policy.InitialInterval = 50 * time.Millisecond
	policy.MaxInterval = 500 * time.Millisecond

	nextWarning := time.Now().Add(firstWarning)
	warn := func(err error, _ time.Duration) {
		if time.Now().After(nextWarning) {
			c.cfg.Logger.Warn("coordinator is unavailable; retrying", "reason", err)
			nextWarning = time.Now().Add(warningInterval)
		}
	}

	var outage clock.Wait
	outage.Begin(c.cfg.RetryTimeout)
	defer outage.End()
	retries := c.cfg.RetryTimeout >= policy.InitialInterval

	// One refusal is not final, because a local coordinator may have published its credentials just
	// after the handshake began.
	wasRefused := false
	_, err := backoff.Retry(ctx, func() (struct{}, error) {
		err := c.tryReplicas(ctx, req)
		if retries && IsUnavailable(err) {
			refusal := c.refusal()
			if refusal != nil && wasRefused {
				err = refusal
			}
			wasRefused = refusal != nil
		}
		if err != nil && (!IsUnavailable(err) || !retries || outage.Exceeded()) {
			err = backoff.Permanent(err)
		}
		return struct{}{}, err
	}, backoff.WithBackOff(policy), backoff.WithMaxElapsedTime(0), backoff.WithNotify(warn))
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}

	return backoff.LastError(err) // Callers want the request's error, without the reason for stopping.
}

// refusal returns a permanent error if the latest handshake with every configured replica was
// rejected. Waiting would not help, unless the cause is a clock.
func (c *Client) refusal() (err error) {
	recorded, ok := c.cfg.Credentials.(interface{ Refusal(addr string) error })
	if !ok {
		return nil
	}

	for _, addr := range c.cfg.Endpoints.Addrs() {
		if !c.cfg.Endpoints.Configured(addr) {
			continue
		}
		refused, ok := errors.AsType[*auth.RefusedError](recorded.Refusal(addr))
		if !ok || refused.WrongClock() {
			return nil
		}
		err = &Error{Addr: addr, Err: status.Error(codes.Unauthenticated, refused.Error())}
	}
	return err
}

// tryReplicas tries each replica in turn until one leads to the leader.
func (c *Client) tryReplicas(ctx context.Context, req request) (err error) {
	if err := c.redeemToken(ctx); err != nil {
		return err
	}

	if r := c.lastRoute.Load(); r != nil {
		if err := c.send(ctx, *r, req); !IsUnavailable(err) {
			return err
		}
		c.lastRoute.CompareAndSwap(r, nil)
	}

	for _, addr := range c.cfg.Endpoints.Addrs() {
		addrErr := c.tryAddr(ctx, addr, req)
		if !IsUnavailable(addrErr) {
			return addrErr
		}
		if c.cfg.Endpoints.Configured(addr) { // Report an address that the user knows.
			err = addrErr
		}
	}

	return err
}

// tryAddr tries each replica that addr resolves to.
func (c *Client) tryAddr(ctx context.Context, addr string, req request) error {
	targets, err := c.dialer.Targets(ctx, addr)
	if err != nil {
		return &Error{Addr: addr, Err: err}
	}

	for _, t := range targets {
		err = c.followRedirects(ctx, t, req)
		if !IsUnavailable(err) {
			break
		}
	}
	return err
}

// followRedirects sends req to first, and then to the leader that each replica names.
func (c *Client) followRedirects(ctx context.Context, first dial.Target, req request) (err error) {
	r := c.routeTo(first)
	redirected := false
	for range maxRedirects {
		err = c.send(ctx, r, req)
		if !IsUnavailable(err) {
			return err
		}
		leader := coordpb.RedirectOf(err)
		namesItself := leader == r.name || !redirected && leader == first.Addr
		if leader == "" || namesItself {
			break
		}
		r = route{name: leader, label: leader, connect: c.dialer.Dial}
		redirected = true
	}

	if !redirected {
		return err
	}

	// The leader's address may be routable only inside the cluster, so try relaying.
	r = c.routeTo(first)
	r.relay = true
	relayErr := c.send(ctx, r, req)
	if relayErr == nil || coordpb.RedirectOf(relayErr) == "" {
		return relayErr
	}

	return err // The follower cannot relay this RPC.
}

// send opens a connection along r and passes it to req.
func (c *Client) send(ctx context.Context, r route, req request) error {
	ctx = c.cfg.Endpoints.Context(ctx, r.name)
	if r.relay {
		ctx = coordpb.Relayed(ctx)
	}

	handshake := &dial.Handshake{TransportCredentials: c.cfg.Credentials}
	conn, err := dial.Client(r.name, lingering(r.connect), grpc.WithTransportCredentials(handshake),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)),
		grpc.WithUnaryInterceptor(c.learnEndpoints),
		// Without keepalives, a stream from a host that lost power would block forever.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveInterval, Timeout: keepaliveInterval}))
	if err == nil {
		err = req(ctx, conn)
	}
	if status.Code(err) == codes.DeadlineExceeded {
		err = handshake.Explain(err)
	}

	if err != nil {
		return &Error{Addr: r.label, Err: err}
	}
	c.lastRoute.Store(&r)
	return nil
}

// learnEndpoints is a [grpc.UnaryClientInterceptor] that records the addresses in a response.
func (c *Client) learnEndpoints(
	ctx context.Context, method string, args, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	var header metadata.MD
	err := invoke(ctx, method, args, reply, conn, append(opts, grpc.Header(&header))...)
	c.cfg.Endpoints.LearnFromHeader(header)
	return err
}
