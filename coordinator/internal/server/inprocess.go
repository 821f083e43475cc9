package server

import (
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/dial"
)

// inProcessConn serves the services for users within this process, for Config.Jobs, Replicas and Prompts:
// without a socket, TLS and roles. It is a grpc.ClientConnInterface whose calls go to the replica
// that leads: local, or over the network.
type inProcessConn struct {
	link   *leaderLink
	server *grpc.Server
	local  *grpc.ClientConn
}

// inProcessBuffer is the size ref the buffer in memory, in bytes.
const inProcessBuffer = 64 << 10

func (srv *Server) serveInProcess() (*inProcessConn, error) {
	l := bufconn.Listen(inProcessBuffer)
	connect := func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
	local, err := dial.Client("inside", connect, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(coordpb.MaxMessage)))
	if err != nil {
		return nil, fmt.Errorf("serve the jobs service within the process: %w", err)
	}
	s := &inProcessConn{link: &srv.link, local: local, server: grpc.NewServer()}
	coordpb.RegisterJobsServer(s.server, srv)
	coordpb.RegisterReplicasServer(s.server, srv)
	coordpb.RegisterPromptsServer(s.server, srv)
	go func() { _ = s.server.Serve(l) }() // until close
	return s, nil
}

// close waits for the calls under way, which p.Server.stopping ends.
func (s *inProcessConn) close() {
	if s == nil {
		return
	}
	s.server.GracefulStop()
	s.local.Close()
}

// abort ends the calls that close waits for.
func (s *inProcessConn) abort() {
	if s != nil {
		s.server.Stop()
	}
}

// conn is the connection to the replica that leads, as far as this one knows.
func (s *inProcessConn) conn() (*grpc.ClientConn, error) {
	if remote, err := s.link.get(); remote != nil || err != nil {
		return remote, err
	}
	return s.local, nil // which leads, or says that there is no leader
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
