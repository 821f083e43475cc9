package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
)

// TestCallsAsJobStarts has users cancel and overtake the first job at each moment around its start.
// Slow disks leave time for a call between the leader's choice of the job and its entry in the log.
func TestCallsAsJobStarts(t *testing.T) {
	const ms = time.Millisecond
	loads := Flaw{Kind: Blocking, Host: "c1", Job: "b", At: 1020 * ms, For: 980 * ms} // until 2 s
	submit := func(name string, after time.Duration) []Call {
		return []Call{{After: after, Method: Submit, Job: name}}
	}

	for at := 1960 * ms; at <= 2020*ms; at += 20 * ms {
		for _, others := range [][][]Call{
			{{{After: at, Method: Cancel, Job: "b"}, {Method: Submit, Job: "c", After: time.Second}}},
			{submit("c", 1500*ms), {{After: at, Method: Prioritize, Job: "c"}, {Method: Prioritize, Job: "b"}}},
		} {
			plan := ReferencePlan(false)
			plan.Seed = uint64(at)
			plan.SlowSync = 100 * ms
			plan.Flaws = []Flaw{loads}
			plan.Users = append(others, submit("b", time.Second))
			rep := mustPass(t, plan)
			assert.NotContains(t, strings.Join(rep.Trace, "\n"), "has failed")
		}
	}
}

// TestFlawOnOneReplica permanently breaks one job's files on each replica in turn. The other jobs
// must finish and be recorded everywhere.
func TestFlawOnOneReplica(t *testing.T) {
	testutil.Extended(t)
	for _, kind := range []FlawKind{Missing, Different, Blocking} {
		for _, host := range []string{"c1", "c2"} {
			plan := ReferenceQueuePlans()[0]
			plan.Replicas = 3
			plan.Flaws = []Flaw{{Kind: kind, Host: host, Job: "b"}}
			plan.Users[0] = append(plan.Users[0], Call{After: 15 * time.Second, Method: List})
			rep := mustPass(t, plan)
			assert.GreaterOrEqualf(t, len(rep.References), 2, "files %s on %s, want the two others", kind, host)
		}
	}
}

// A coordinator crashes after a job has finished but before its outputs are written, and restarts
// while the job's data is missing. The outputs must appear once the data is back.
func TestOutputsAfterLateStorage(t *testing.T) {
	plan := ReferencePlan(false)
	plan.Users = [][]Call{{{Method: Submit, Job: "b"}}}
	plan.Faults = []Fault{
		{For: 5 * time.Second, Kind: CrashAtPoint, Host: "c1", Point: outputs.BeforeResults, Count: 1},
	}
	plan.Flaws = []Flaw{{At: 4 * time.Second, For: 10 * time.Second, Kind: Missing, Host: "c1", Job: "b"}}
	rep := runPlan(t, plan, Options{}) // Without references, every finished job must be recorded.
	assert.Empty(t, rep.Violations)
	assert.Len(t, rep.References, 1)
	assert.GreaterOrEqual(t, rep.Took, 14*time.Second)
}

// The only worker is killed 30 times before it can finish a step. The job must outlast that, and in
// a queue it must let another job try meanwhile.
func TestRepeatedlyFailingGenerations(t *testing.T) {
	const kills, interval = 30, 7 * time.Second
	for _, users := range [][][]Call{nil, {{{Method: Submit, Job: "b"}, {Method: Submit, Job: "c"}}}} {
		plan := ReferencePlan(false)
		plan.Users = users
		for i := range time.Duration(kills) {
			plan.Faults = append(plan.Faults, Fault{At: (i + 1) * interval, For: time.Second, Kind: Crash, Host: "w1"})
		}

		var start time.Time
		rep := runPlan(t, plan, Options{
			References: references(t),
			Log:        true,
			Blockable:  []string{"b"},
			ComputeTime: func(string, []model.Pair) time.Duration {
				if start.IsZero() {
					start = time.Now()
				}
				if time.Since(start) < kills*interval {
					return interval
				}
				return time.Millisecond
			},
		})

		trace := strings.Join(rep.Trace, "\n")
		require.Empty(t, rep.Violations, trace)
		require.Len(t, rep.References, max(1, len(slices.Concat(users...))), trace)
		assert.Equal(t, plan.usesQueue(), strings.Contains(trace, "job blocked"), trace)
		assert.Equalf(t, plan.usesQueue(), strings.Contains(trace, "without a committed step"),
			"the coordinator gave up on a standalone job, or blocked a job without a reason:\n%s", trace)
	}
}
