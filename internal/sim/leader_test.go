package sim

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model"
)

// After a failover in the middle of a step, workers finish their model calls and compute nothing
// twice.
func TestWorkOutlivesTheLeader(t *testing.T) {
	for _, window := range []int{0, 1} {
		var computed atomic.Int64
		plan := Plan{Seed: 1, Replicas: 3, Workers: 3, CommitEvery: 1, CommitWindow: window, Faults: []Fault{
			{At: 3 * time.Second, For: 20 * time.Second, Kind: Crash, Host: Leader},
		}}
		rep := runPlan(t, plan, Options{
			References: references(t),
			ComputeTime: func(string, []model.Pair) time.Duration {
				computed.Add(1)
				return time.Second
			},
		})
		trace := strings.Join(rep.Trace, "\n")
		if len(rep.Violations) > 0 || len(rep.References) != 1 {
			t.Fatalf("%q\n%s", rep.Violations, trace)
		}
		if !strings.Contains(trace, "starts generation 2 of 3 workers") {
			t.Errorf("no new leader resumed with all workers:\n%s", trace)
		}
		settings := plan.settings()
		want := settings.Shots * settings.Epochs / settings.MicroBatch
		if got := int(computed.Load()); got != want {
			t.Errorf("window %d: %d micro-batches were computed, want each of %d once:\n%s", window, got, want, trace)
		}
	}
}

// A leader that has just lost its followers still believes that it leads, but must not answer.
func TestMembershipNeedsConfirmedLeader(t *testing.T) {
	options := Options{Data: dataDir()}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(Plan{Replicas: 3, Workers: 1}, options, t.TempDir())
		defer w.shutDown()
		for _, name := range w.plan.coordinators() {
			w.start(name)
		}
		admin := w.newClient(adminHost)
		defer admin.close()
		var list *coordpb.ReplicaList
		members := func(ctx context.Context, conn *grpc.ClientConn) bool {
			list, _ = coordpb.NewReplicasClient(conn).Members(ctx, &coordpb.ListReplicas{})
			return list != nil
		}
		admin.tryReplicas(0, members)
		for name, p := range w.current {
			if name != list.Leader {
				p.crash(true, "power loss")
			}
		}
		if members(t.Context(), admin.connect(list.Leader)) {
			t.Errorf("got %v from a leader without a quorum", list)
		}
	})
}
