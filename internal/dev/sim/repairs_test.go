package sim

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
)

// These tests place the faults that have made a repair lose steps or stop the job.

// repairTrace runs a job of about 20 seconds with the given faults, and returns its trace.
func repairTrace(t *testing.T, faults ...Fault) string {
	t.Helper()
	plan := slowJob(faults...)
	plan.Repairs = true
	plan.Monitored = true
	return strings.Join(mustPass(t, plan).Trace, "\n")
}

func TestEarlyImageDoesNotVote(t *testing.T) {
	loss := Fault{At: 9 * time.Second, For: time.Second, Kind: Reimage, Host: "c3"}
	var plan Plan
	plan.Replicas = 3
	plan.addStaleMajority(loss, 6*time.Second)
	assert.Contains(t, repairTrace(t, append(plan.Faults, loss)...), "crashes: reimage")
}

// Only c1 has stored the first entry when the others restart, so they are no longer the cluster's members.
func TestInterruptedBootstrapIsResumed(t *testing.T) {
	plan := ReferencePlan(false)
	plan.Replicas = 3
	plan.FailingWrite = map[string]int{"c2": 2, "c3": 2} // The second write stores the identity.
	onlyFirstBootstraps := func(cfg *coordinator.Config) { cfg.Replication.Join = cfg.Replication.ID != "c1" }
	report := runPlan(t, plan, Options{References: references(t), Log: true, Coordinator: onlyFirstBootstraps})
	trace := strings.Join(report.Trace, "\n")
	require.Empty(t, report.Violations, trace)
	assert.Contains(t, trace, "bootstrapping without them")
}

func TestAbsentReplicaElectsANewVoter(t *testing.T) {
	trace := repairTrace(t,
		Fault{At: 3 * time.Second, For: 7 * time.Second, Kind: Outage, Host: Follower},
		Fault{At: 4 * time.Second, Kind: Grow},
		Fault{At: 7 * time.Second, Kind: Shrink, Host: Follower},
		Fault{At: 9 * time.Second, Kind: LostMachine, Host: Leader})
	assert.Contains(t, trace, "c5.1 starts generation")
}

func TestRecoveredNewcomerKeepsTheJob(t *testing.T) {
	trace := repairTrace(t,
		Fault{At: 3 * time.Second, Kind: Grow},
		Fault{At: 8 * time.Second, Kind: Recover, Host: member(0), Count: 1})
	assert.Contains(t, trace, "c5.2 refuses to wait for a cluster")
}

func TestSingleCoordinatorGrowsAndChangesAnAddress(t *testing.T) {
	plan := slowJob(
		Fault{At: 3 * time.Second, Kind: Replicate},
		Fault{At: 10 * time.Second, For: time.Second, Kind: Readdress, Host: "c1", OnlyIfIntact: true})
	plan.Repairs = true
	plan.StartsAlone = true
	assert.Contains(t, strings.Join(mustPass(t, plan).Trace, "\n"), "crashes: readdress")
}

// The snapshot of c3 is older than its outputs when it restarts alone.
func TestLoneReplicaKeepsItsOutputs(t *testing.T) {
	repairTrace(t,
		Fault{At: 3 * time.Second, For: time.Second, Kind: Stop, Host: "c3"},
		Fault{At: 12 * time.Second, For: time.Second, Kind: Crash, Host: "c3"},
		Fault{At: 12 * time.Second, For: 10 * time.Second, Kind: Crash, Host: "c1"},
		Fault{At: 12 * time.Second, For: 10 * time.Second, Kind: Crash, Host: "c2"})
}

func TestFollowerThatWasKilledAtTheEndFinishesAlone(t *testing.T) {
	for _, large := range []bool{false, true} {
		plan := ReferencePlan(false)
		plan.Replicas = 3
		plan.Large = large
		plan.WaitTimeout = time.Minute
		plan.Faults = []Fault{
			{For: 30 * time.Second, Kind: CrashAtPoint, Host: "c3", Point: outputs.BeforeResults, Count: 1},
			// Only a majority must have a large state when it commits. This makes c3 part of that majority.
			{For: 30 * time.Second, Kind: SlowLink, Host: "c2", Count: 20},
		}
		assert.Contains(t, strings.Join(mustPass(t, plan).Trace, "\n"), "c3.2 has finished")
	}
}

// c3 returns after the others have exited, and its log lacks the end of the job.
func TestFollowerThatMissedTheEndExits(t *testing.T) {
	plan := slowJob(Fault{At: 5 * time.Second, For: time.Minute, Kind: Crash, Host: "c3"})
	plan.WaitTimeout = time.Minute // It makes the checker wait for all processes.
	report := runPlan(t, plan, Options{
		References:    references(t),
		Coordinator:   func(cfg *coordinator.Config) { cfg.WaitTimeout = 0 },
		FinishTimeout: 12 * time.Minute,
	})
	require.Empty(t, report.Violations)
	assert.Regexp(t, "c3.2 gives up: .*most of them have exited", strings.Join(report.Trace, "\n"))
}

// If every replica exited during an outage of the network, the job would not continue after it.
func TestReplicasOutlastALongPartition(t *testing.T) {
	testutil.Extended(t)
	const outage = 11 * time.Minute
	report := mustPass(t, slowJob(
		Fault{At: 5 * time.Second, For: outage, Kind: Partition, Host: "c1"},
		Fault{At: 5 * time.Second, For: outage, Kind: Partition, Host: "c2"}))
	assert.Greater(t, report.Took, outage)
}

func TestLearnerIsNotReady(t *testing.T) {
	plan := slowJob(Fault{At: 5 * time.Second, For: time.Second, Kind: LostDisk, Host: "c3"})
	plan.Large = true
	plan.SlowDownloads = 3 * time.Second

	var mu sync.Mutex
	var asLearner []error
	observe := func(cfg *coordinator.Config) {
		opened := cfg.Observer.Opened
		cfg.Observer.Opened = func(state func() coordinator.ReplicaState) {
			opened(state)
			for at := time.Duration(0); at < 10*time.Second; at += 200 * time.Millisecond {
				time.AfterFunc(at, func() {
					s := state()
					mu.Lock()
					defer mu.Unlock()
					for _, m := range s.Replicas {
						if m.ID == s.ID && !m.Voter {
							asLearner = append(asLearner, s.Waiting)
						}
					}
				})
			}
		}
	}

	require.Empty(t, runPlan(t, plan, Options{References: references(t), Coordinator: observe}).Violations)
	require.NotEmpty(t, asLearner)
	assert.NotContains(t, asLearner, nil)
}

// The leader may be the last to learn that the job cannot be loaded, long after the others have exited.
func TestRejectedJobReleasesItsWorker(t *testing.T) {
	for _, leaderTakes := range []time.Duration{2 * time.Second, 20 * time.Second} {
		reject := func(cfg *coordinator.Config) {
			cfg.Resolve = func(context.Context) (job.Settings, error) {
				if cfg.Replication.ID == "c1" {
					time.Sleep(leaderTakes)
				} else {
					time.Sleep(2 * time.Second)
				}
				return job.Settings{}, &coordinator.LoadError{Err: errors.New("no such model")}
			}
		}

		report := runPlan(t, slowJob(), Options{Coordinator: reject, NoRestarts: true})
		assert.Regexp(t, "w1.1 exited unexpectedly: .*no such model", strings.Join(report.Violations, "\n"))
	}
}
