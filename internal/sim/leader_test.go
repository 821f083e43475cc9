package sim

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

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
