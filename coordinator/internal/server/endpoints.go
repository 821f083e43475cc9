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

// checkCluster rejects a call to a cached address of another cluster. It precedes authorization,
// whose errors are permanent.
func (srv *Server) checkCluster(ctx context.Context) error {
	if want := endpoints.WantedCluster(ctx); want != "" && want != srv.node.Cluster() {
		return status.Error(codes.Unavailable, "this address no longer belongs to the cluster that advertised it")
	}
	return nil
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
