package server

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/replica"
)

// leaderLink relays calls to the leader for clients that can reach only this replica, for example
// through a forwarded port. The client is authorized here, and the leader sees this replica's
// certificate.
type leaderLink struct {
	node *replica.Node
	dial func(addr string) (*grpc.ClientConn, error)

	mu   sync.Mutex
	addr string
	conn *grpc.ClientConn
}

// get returns a connection to the leader, or nil if the leader is this replica or unknown.
func (l *leaderLink) get() (*grpc.ClientConn, error) {
	n := l.node
	id, addr := n.Leader()
	if n.IsLeader() || id == "" || id == n.ID() || addr == "" {
		return nil, nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.addr == addr {
		return l.conn, nil
	}

	conn, err := l.dial(addr)
	if err != nil {
		return nil, err
	}
	if l.conn != nil {
		l.conn.Close() // The leader has changed.
	}

	l.addr = addr
	l.conn = conn
	return conn, nil
}

func (l *leaderLink) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil {
		l.conn.Close()
	}
}

// relays reports whether a method may be relayed. Membership changes may not, because replicas lack
// the admin role.
func relays(method string) bool {
	return strings.HasPrefix(method, "/"+coordpb.Jobs_ServiceDesc.ServiceName+"/") ||
		method == coordpb.Replicas_Members_FullMethodName
}

// connFor returns the connection to relay a call to, or nil to handle it locally.
func (l *leaderLink) connFor(ctx context.Context, method string) (*grpc.ClientConn, error) {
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
	return response, conn.Invoke(ctx, info.FullMethod, request, response)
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

	leader, err := conn.NewStream(stream.Context(), &grpc.StreamDesc{ServerStreams: true}, info.FullMethod)
	if err != nil {
		return err
	}
	if err := leader.SendMsg(request); err != nil && !errors.Is(err, io.EOF) { // RecvMsg returns the cause.
		return err
	}
	if err := leader.CloseSend(); err != nil {
		return err
	}

	for {
		response := new(anyMessage)
		if err := leader.RecvMsg(response); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := stream.SendMsg(response); err != nil {
			return err
		}
	}
}

// anyMessage can relay a message of any type, because it preserves unknown fields.
type anyMessage = emptypb.Empty
