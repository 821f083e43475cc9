package server

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/replica"
)

// leaderLink relays calls to the leader for clients that can reach only this replica, for example
// through a forwarded port. The client is authorized here, and the leader sees this replica's
// certificate.
type leaderLink struct {
	node *replica.Node
	dial func(addr string) (*grpc.ClientConn, error)

	mu     sync.Mutex
	closed bool
	addr   string
	conn   *grpc.ClientConn
}

// get returns a connection to the leader, or nil if the leader is this replica or unknown.
func (l *leaderLink) get() (grpc.ClientConnInterface, error) {
	n := l.node
	id, addr := n.Leader()
	if n.IsLeader() || id == "" || id == n.ID() || addr == "" {
		return nil, nil
	}
	return l.connect(addr)
}

// connect returns the connection to addr, which replaces that to the previous leader. It returns
// nil after close. Otherwise the watcher of a leader that has handed over would follow its
// successor, and keep the stopped process alive.
func (l *leaderLink) connect(addr string) (grpc.ClientConnInterface, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closed {
		return nil, nil
	}
	if l.addr == addr {
		return leaderConn{l.conn}, nil
	}

	conn, err := l.dial(addr)
	if err != nil {
		return nil, err
	}

	l.disconnect()
	l.addr = addr
	l.conn = conn
	return leaderConn{conn}, nil
}

// DropFormerLeader ends the calls to a replica that another has succeeded, so that they are retried
// there. Call it periodically. A leader that has lost its power closes no connection, and a watcher
// only reads, so it would otherwise wait for that leader indefinitely.
func (srv *Server) DropFormerLeader() {
	if _, addr := srv.node.Leader(); addr != "" {
		srv.link.keepOnly(addr)
	}
}

func (l *leaderLink) keepOnly(addr string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.addr != addr {
		l.disconnect()
	}
}

func (l *leaderLink) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.disconnect()
}

// disconnect closes the connection, if any. l.mu is held.
func (l *leaderLink) disconnect() {
	if l.conn != nil {
		l.conn.Close()
	}
	l.addr = ""
	l.conn = nil
}

// leaderConn is a connection that the link may close during a call. gRPC reports that as Canceled,
// which tells a caller to stop, so it is changed to Unavailable, which tells it to try again.
type leaderConn struct{ conn *grpc.ClientConn }

// Invoke implements grpc.ClientConnInterface.
func (c leaderConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return retryable(ctx, c.conn.Invoke(ctx, method, args, reply, opts...))
}

// NewStream implements grpc.ClientConnInterface.
func (c leaderConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := c.conn.NewStream(ctx, desc, method, opts...)
	if err != nil {
		return nil, retryable(ctx, err)
	}
	return leaderStream{stream, ctx}, nil
}

// leaderStream is a stream of a leaderConn.
type leaderStream struct {
	grpc.ClientStream
	caller context.Context
}

func (s leaderStream) SendMsg(m any) error { return retryable(s.caller, s.ClientStream.SendMsg(m)) }
func (s leaderStream) RecvMsg(m any) error { return retryable(s.caller, s.ClientStream.RecvMsg(m)) }

// retryable replaces a cancellation that the caller has not asked for.
func retryable(caller context.Context, err error) error {
	if status.Code(err) == codes.Canceled && caller.Err() == nil {
		return status.Error(codes.Unavailable, "the connection to the leader was closed")
	}
	return err
}

// relays reports whether a method may be relayed. Join relays itself, and the others are those of
// workers and replicas, which must reach the leader.
func relays(method string) bool {
	roles := requiredRoles[method]
	return slices.Contains(roles, auth.User) || slices.Contains(roles, auth.Admin)
}

// connFor returns the connection to relay a call to, or nil to handle it locally.
func (l *leaderLink) connFor(ctx context.Context, method string) (grpc.ClientConnInterface, error) {
	if !relays(method) || !coordpb.IsRelayed(ctx) {
		return nil, nil
	}
	return l.get()
}

func (l *leaderLink) relayUnary(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	conn, err := l.connFor(ctx, info.FullMethod)
	if err != nil {
		return nil, err
	}
	if conn == nil {
		return handle(ctx, request)
	}

	response := new(anyMessage)
	err = conn.Invoke(ctx, info.FullMethod, request, response)
	if status.Code(err) == codes.PermissionDenied {
		// The client has the role, but this replica's certificate lacks it. The handler redirects.
		return handle(ctx, request)
	}
	return response, err
}

func (l *leaderLink) relayStream(
	server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler,
) error {
	conn, err := l.connFor(stream.Context(), info.FullMethod)
	if err != nil {
		return err
	}
	if conn == nil {
		return handle(server, stream)
	}

	request := new(anyMessage)
	if err := stream.RecvMsg(request); err != nil {
		return err
	}

	_, err = forward(stream.Context(), conn, info.FullMethod, request, stream)
	return err
}

// forward makes a server-streaming call on conn, and passes its responses to the client. answered
// reports whether there were any.
func forward(
	ctx context.Context, conn grpc.ClientConnInterface, method string, request any, client grpc.ServerStream,
) (answered bool, _ error) {
	upstream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	if err != nil {
		return false, err
	}
	if err := upstream.SendMsg(request); err != nil && !errors.Is(err, io.EOF) { // RecvMsg returns the cause.
		return false, err
	}
	if err := upstream.CloseSend(); err != nil {
		return false, err
	}

	for {
		response := new(anyMessage)
		if err := upstream.RecvMsg(response); errors.Is(err, io.EOF) {
			return answered, nil
		} else if err != nil {
			return answered, err
		}

		answered = true
		if err := client.SendMsg(response); err != nil {
			return answered, err
		}
	}
}

// anyMessage can relay a message of any type, because it preserves unknown fields.
type anyMessage = emptypb.Empty
