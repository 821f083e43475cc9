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

// replace does what an administrator does when a replica's machine is lost for good: it removes the
// replica, has the director start another one in its place, which joins with an empty disk, and
// adds that. It goes on for as long as it takes, or until the run is over.
func (w *world) replace(lost *process, f Fault) {
	w.helpers.Go(func() {
		if !w.askLeader(func(ctx context.Context, r coordpb.ReplicasClient) error {
			_, err := r.Remove(ctx, &coordpb.RemoveReplica{Id: f.Host})
			return err
		}) {
			return
		}
		w.record("%s is removed", f.Host)
		w.crashes <- crashEvent{lost, &f}
		if w.askLeader(func(ctx context.Context, r coordpb.ReplicasClient) error {
			replica := &coordpb.Replica{Id: f.Host, Addr: addressOf(f.Host, raftPort).String()}
			_, err := r.Add(ctx, &coordpb.AddReplica{Replica: replica})
			return err
		}) {
			w.record("%s is added", f.Host)
		}
	})
}

// askLeader asks one replica after another until one has done what is asked for, and reports
// whether that was before the end of the run. A request whose answer was lost is made again.
func (w *world) askLeader(ask func(context.Context, coordpb.ReplicasClient) error) bool {
	admin := w.newClient(adminHost)
	defer admin.close()
	return admin.askInTurn(0, func(ctx context.Context, conn *grpc.ClientConn) bool {
		err := ask(ctx, coordpb.NewReplicasClient(conn))
		return err == nil || status.Code(err) == codes.NotFound
	})
}
