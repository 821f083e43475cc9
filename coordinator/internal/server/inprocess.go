package server

import (
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/net/dial"
)

// inProcessConn is a [grpc.ClientConnInterface] that routes calls to the leader. If this replica is
// the leader, calls bypass the network, TLS and authorization.
type inProcessConn struct {
	link   *leaderLink
	server *grpc.Server
	local  *grpc.ClientConn
}

const inProcessBuffer = 64 << 10

func (srv *Server) serveInProcess() (*inProcessConn, error) {
	l := bufconn.Listen(inProcessBuffer)
	connect := func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
	local, err := dial.Client("inside", connect, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(coordpb.MaxMessage)))
	if err != nil {
		return nil, fmt.Errorf("create in-process connection: %w", err)
	}

	s := &inProcessConn{link: &srv.link, local: local, server: grpc.NewServer()}
	coordpb.RegisterJobServiceServer(s.server, srv)
	coordpb.RegisterReplicasServer(s.server, srv)
	coordpb.RegisterTokensServer(s.server, srv.tokens)
	go func() { _ = s.server.Serve(l) }()

	return s, nil
}

// close waits for active calls to return.
func (s *inProcessConn) close() {
	if s == nil {
		return
	}
	s.server.GracefulStop()
	s.local.Close()
}

// abort cancels active calls.
func (s *inProcessConn) abort() {
	if s != nil {
		s.server.Stop()
	}
}

// conn returns the connection to the current leader.
func (s *inProcessConn) conn() (grpc.ClientConnInterface, error) {
	if remote, err := s.link.get(); remote != nil || err != nil {
		return remote, err
	}
	return s.local, nil // The local server is the leader, or reports that there is none.
}

// Invoke implements grpc.ClientConnInterface.
func (s *inProcessConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	conn, err := s.conn()
	if err != nil {
		return err
	}
	return conn.Invoke(ctx, method, args, reply, opts...)
}

// NewStream implements grpc.ClientConnInterface.
func (s *inProcessConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	conn, err := s.conn()
	if err != nil {
		return nil, err
	}
	return conn.NewStream(ctx, desc, method, opts...)
}
