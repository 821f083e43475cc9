package jobcmd

import (
	"context"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/dial"
)

// --coord is a name, of whose addresses only the last one answers; a proxy of the environment is
// not asked.
func TestAskByName(t *testing.T) {
	addr, raft := startReplica(t, "a", false)
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	lookup := func(_ context.Context, host string) ([]string, error) {
		if host != "trainer.test" {
			return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		}
		return []string{"::1", "127.0.0.1"}, nil
	}
	ask := func(host string) (*coordpb.ReplicaList, error) {
		f := &coordFlags{coord: []string{host + ":" + port}, dialer: dial.Dialer{Lookup: lookup}}
		return askCoordinator(t.Context(), f,
			func(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.ReplicaList, error) {
				// A replica that is there already: the answer is the list of replicas.
				replica := &coordpb.Replica{Id: "a", Addr: raft}
				return coordpb.NewReplicasClient(c).Add(ctx, &coordpb.AddReplica{Replica: replica})
			})
	}
	if list, err := ask("trainer.test"); err != nil || len(list.Replicas) != 1 {
		t.Errorf("replicas %v, %v; want one", list, err)
	}
	_, err = ask("other.test")
	want := "coordinator other.test:" + port + ": cannot resolve other.test: no such host"
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("unknown name: %v, want %q", err, want)
	}
}

// The leader's address is good among the replicas only, as in a cluster, and the user reaches one
// that does not lead.
func TestAskThroughReplica(t *testing.T) {
	const inside = "127.0.0.1:1" // where nobody listens
	leader, _ := startReplica(t, "a", false, func(c *coordinator.Config) { c.Replication.WorkerAddr = inside })
	other, raft := startReplica(t, "b", true, func(c *coordinator.Config) {
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == inside {
				addr = leader
			}
			return dial.Dialer{}.Dial(ctx, addr)
		}
	})
	coordAsk(t, "coord", "add", "--coord", leader, "--id", "b", "--addr", raft)
	coordAsk(t, "status", "--coord", other) // until it knows the leader
	coord := &coordFlags{coord: []string{other}}

	list, err := askCoordinator(t.Context(), coord, listAllJobs)
	if err != nil || list.Leader != "a" || len(list.Jobs) != 1 {
		t.Fatalf("list: %v, %v; want the leader's with one job", list, err)
	}
	watched, err := askCoordinator(t.Context(), coord,
		func(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.JobUpdate, error) {
			stream, err := coordpb.NewJobsClient(c).Watch(ctx, &coordpb.WatchJob{Job: list.Jobs[0].Id})
			if err != nil {
				return nil, err
			}
			return stream.Recv()
		})
	if err != nil || watched.GetJob().GetId() != list.Jobs[0].Id {
		t.Errorf("watch: %v, %v; want an update of job %s", watched, err, list.Jobs[0].Id)
	}
	// What a replica may not do for a user goes to the leader itself.
	_, err = askCoordinator(t.Context(), coord,
		func(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.ReplicaList, error) {
			return coordpb.NewReplicasClient(c).Remove(ctx, &coordpb.RemoveReplica{Id: "b"})
		})
	if err == nil || !strings.Contains(err.Error(), inside) {
		t.Errorf("remove: %v, want that %s is not reached", err, inside)
	}

	conn := &leaderConn{addrs: coord.coord, creds: insecure.NewCredentials()}
	defer conn.close()
	for try := 1; ; try++ {
		if _, err = listAllJobs(t.Context(), conn); err == nil {
			break
		}
		if try == 3 { // it is sent to the leader, does not reach it, and is relayed
			t.Fatalf("the dashboard's connection: %v", err)
		}
	}
}

func listAllJobs(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.JobList, error) {
	return coordpb.NewJobsClient(c).List(ctx, &coordpb.ListJobs{})
}
