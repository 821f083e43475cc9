package sim

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// adminHost is the host from which replicas are added and removed.
const adminHost = "w98"

// replace acts as an administrator after a replica's machine is lost. It removes the replica,
// starts a replacement with an empty disk and adds it, retrying until the run ends.
func (w *world) replace(lost *process, f Fault) {
	w.helpers.Go(func() {
		if !w.callLeader(func(ctx context.Context, r coordpb.ReplicasClient) error {
			_, err := r.Remove(ctx, &coordpb.RemoveReplica{Id: f.Host})
			return err
		}) {
			return
		}

		w.record("%s is removed", f.Host)
		w.crashes <- crashEvent{lost, &f}
		if w.callLeader(func(ctx context.Context, r coordpb.ReplicasClient) error {
			replica := &coordpb.Replica{Id: f.Host, Addr: addressOf(f.Host, raftPort).String()}
			_, err := r.Add(ctx, &coordpb.AddReplica{Replica: replica})
			return err
		}) {
			w.record("%s is added", f.Host)
		}
	})
}

// callLeader retries a request on each replica until it succeeds. It returns false if the run ends
// first.
func (w *world) callLeader(request func(context.Context, coordpb.ReplicasClient) error) bool {
	admin := w.newClient(adminHost)
	defer admin.close()
	return admin.tryReplicas(0, func(ctx context.Context, conn *grpc.ClientConn) bool {
		err := request(ctx, coordpb.NewReplicasClient(conn))
		return err == nil || status.Code(err) == codes.NotFound
	})
}
