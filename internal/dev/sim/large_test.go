package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/internal/testutil"
)

// TestGroupOf64 runs a ring of 64 workers and a spare through a disconnect, a crash, a failover and
// a hang.
func TestGroupOf64(t *testing.T) {
	testutil.Extended(t)
	const ms = time.Millisecond
	workers := 64
	if raceEnabled {
		workers = 19 // under the detector a run takes ten times as long
	}

	plan := Plan{Seed: 64, Replicas: 3, Workers: workers + 1, CommitEvery: 1, CommitWindow: 1, Faults: []Fault{
		{At: 1250 * ms, For: 300 * ms, Kind: Disconnect, Host: "w1", Other: "w10"},
		{At: 1650 * ms, For: 400 * ms, Kind: Crash, Host: "w17"},
		{At: 2000 * ms, For: 700 * ms, Kind: Crash, Host: Leader}, // It restarts before the job can end.
		{At: 3350 * ms, For: 2000 * ms, Kind: Hang, Host: "w5"},
	}}
	plan.AllReduce = "ring"

	rep := runPlan(t, plan, Options{
		References:  references(t),
		Coordinator: func(cfg *coordinator.Config) { cfg.MinNodes = workers }, // Most would be spares otherwise.
	})
	trace := strings.Join(rep.Trace, "\n")
	for _, v := range rep.Violations {
		assert.Fail(t, v)
	}

	if t.Failed() {
		t.Log(trace)
	}
	assert.NotZero(t, rep.Commits, trace)
	assert.GreaterOrEqual(t, rep.Processes, workers+1+3+2, trace)

	for _, want := range []string{
		fmt.Sprintf("generation 1 of %d workers", workers),
		"generation 2 of ",
		fmt.Sprintf("generation 3 of %d workers", workers),
		"resumes after step",
	} {
		assert.Contains(t, trace, want, "the faults were injected at the wrong times")
	}
	t.Logf("%d commits in %v of simulated time, %d processes", rep.Commits, rep.Took, rep.Processes)
}
