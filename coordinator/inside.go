package coordinator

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

// inside serves the services for users within this process, for Config.Jobs, Replicas and Prompts:
// without a socket, TLS and roles. It is a grpc.ClientConnInterface whose calls go to the replica
// that leads: here, or over the network.
type inside struct {
	process *process
	server  *grpc.Server
	here    *grpc.ClientConn
}

// insideBuffer is the size of the buffer in memory, in bytes.
const insideBuffer = 64 << 10

func (p *process) serveInside() (*inside, error) {
	l := bufconn.Listen(insideBuffer)
	connect := func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
	here, err := dial.Client("inside", connect, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(coordpb.MaxMessage)))
	if err != nil {
		return nil, fmt.Errorf("serve the jobs service within the process: %w", err)
	}
	s := &inside{process: p, here: here, server: grpc.NewServer()}
	coordpb.RegisterJobsServer(s.server, p.service)
	coordpb.RegisterReplicasServer(s.server, p.service)
	coordpb.RegisterPromptsServer(s.server, p.service)
	go func() { _ = s.server.Serve(l) }() // until close
	return s, nil
}

// close waits for the calls under way, which p.service.stopping ends.
func (s *inside) close() {
	if s == nil {
		return
	}
	s.server.GracefulStop()
	s.here.Close()
}

// abort ends the calls that close waits for.
func (s *inside) abort() {
	if s != nil {
		s.server.Stop()
	}
}

// conn is the connection to the replica that leads, as far as this one knows.
func (s *inside) conn() (*grpc.ClientConn, error) {
	if there, err := s.process.leader.get(); there != nil || err != nil {
		return there, err
	}
	return s.here, nil // which leads, or says that there is no leader
}

// Invoke implements grpc.ClientConnInterface.
func (s *inside) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	conn, err := s.conn()
	if err != nil {
		return err
	}
	return conn.Invoke(ctx, method, args, reply, opts...)
}

// NewStream implements grpc.ClientConnInterface.
func (s *inside) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	conn, err := s.conn()
	if err != nil {
		return nil, err
	}
	return conn.NewStream(ctx, desc, method, opts...)
}
