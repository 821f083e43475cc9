package server

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
)

// endpoints returns the replicas' addresses as far as this replica knows them.
func (srv *Server) endpoints() *coordpb.Endpoints {
	return &coordpb.Endpoints{
		Cluster:    srv.node.Cluster(),
		Addrs:      srv.node.Membership().WorkerAddrs(),
		FromLeader: srv.node.IsLeader(),
	}
}

// joinAddrs returns the addresses for a new worker's command.
func (srv *Server) joinAddrs() []string {
	if addrs := srv.node.Membership().WorkerAddrs(); len(addrs) > 0 {
		return addrs
	}
	return []string{srv.opts.JoinAddr}
}

// advertise adds the replicas' addresses to the header of a call's response. A replica that is
// waiting to join a cluster adds none, because its callers would forget theirs.
func (srv *Server) advertise(ctx context.Context) {
	if list := srv.endpoints(); list.FromLeader || len(list.Addrs) > 0 {
		_ = grpc.SetHeader(ctx, endpoints.Header(list)) // It fails only if the call has ended.
	}
}

func (srv *Server) advertiseUnary(
	ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	srv.advertise(ctx)
	return handle(ctx, request)
}

func (srv *Server) advertiseStream(
	server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler,
) error {
	srv.advertise(stream.Context())
	return handle(server, stream)
}

// checkCluster rejects a call to a cached address of another cluster. It precedes authorization,
// whose errors are permanent.
func (srv *Server) checkCluster(ctx context.Context) error {
	if want := endpoints.WantedCluster(ctx); want != "" && want != srv.node.Cluster() {
		return status.Error(codes.Unavailable, "this address no longer belongs to the cluster that advertised it")
	}
	return nil
}

func (srv *Server) checkClusterUnary(
	ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	if err := srv.checkCluster(ctx); err != nil {
		return nil, err
	}
	return handle(ctx, request)
}

func (srv *Server) checkClusterStream(
	server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler,
) error {
	if err := srv.checkCluster(stream.Context()); err != nil {
		return err
	}
	return handle(server, stream)
}

// endpointUpdates sends the replicas' addresses to one session whenever they change.
type endpointUpdates struct {
	current func() *coordpb.Endpoints
	sent    []string
}

func (u *endpointUpdates) send(stream coordpb.Coordinator_SessionServer) error {
	list := u.current()
	if slices.Equal(list.Addrs, u.sent) {
		return nil
	}
	u.sent = list.Addrs
	return stream.Send(&coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Endpoints{Endpoints: list}})
}
