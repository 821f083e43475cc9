package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// TestScenarios runs scripts that are written by hand, each under several seeds, which vary the
// latencies and how long computing takes.
func TestScenarios(t *testing.T) {
	seeds := uint64(5)
	if !testutil.IsExtended() || raceEnabled {
		seeds = 2
	}

	cluster := func(replicas, workers int, faults ...[]Fault) Plan {
		return Plan{Replicas: replicas, Workers: workers, Faults: slices.Concat(faults...)}
	}

	at := func(begin, length time.Duration, kind Kind, hosts ...string) (faults []Fault) {
		for _, h := range hosts {
			faults = append(faults, Fault{At: begin, For: length, Kind: kind, Host: h})
		}
		return faults
	}

	const ms = time.Millisecond
	slow := []Fault{{For: 12 * time.Second, Kind: SlowCompute, Host: "w1", Count: 5}} // a job of ten seconds
	for name, plan := range map[string]Plan{
		"everything loses its power": cluster(3, 2,
			at(1500*ms, 500*ms, PowerLoss, "c1", "c2", "c3", "w1", "w2")),
		"every process is killed": cluster(1, 3,
			at(900*ms, 100*ms, Crash, "c1", "w1", "w2", "w3")),
		"the leader is killed": cluster(3, 3,
			at(1500*ms, 2000*ms, Crash, Leader)),
		"the leader is partitioned": cluster(3, 3,
			at(1500*ms, 4000*ms, Partition, Leader)),
		"one leader after the other hangs": cluster(3, 2,
			at(1300*ms, 2000*ms, Hang, Leader),
			at(3000*ms, 2500*ms, Hang, Leader)),
		"a leader's disk fails": cluster(3, 3,
			at(1500*ms, 0, DiskError, Leader)),
		"a leader's disk is full": cluster(3, 3,
			at(1500*ms, 0, DiskFull, Leader)),
		"a replica is replaced": cluster(3, 2,
			at(1200*ms, 300*ms, Replace, "c2")),
		"each replica is replaced, the leader first": cluster(3, 1, slow,
			at(1200*ms, 100*ms, Replace, Leader),
			at(4500*ms, 100*ms, Replace, Leader),
			at(8000*ms, 100*ms, Replace, Leader)),
		"a replica is replaced while the others crash": cluster(3, 1, slow,
			at(1000*ms, 200*ms, Replace, "c3"),
			at(1050*ms, 500*ms, Crash, "c1"),
			at(1900*ms, 700*ms, Partition, Leader),
			at(2800*ms, 300*ms, Crash, "c2", "w1")),
		"a disk is lost while a bootstrap response is late": cluster(3, 1, slow,
			at(0, 2500*ms, Hang, "c2"),
			at(1000*ms, 300*ms, LostDisk, "c1")),
		"bits flip on one disk after the other": cluster(3, 2,
			at(1200*ms, 300*ms, BitFlip, "c1"),
			at(2500*ms, 300*ms, BitFlip, "c2"),
			at(3800*ms, 300*ms, BitFlip, "c3")),
		"the only coordinator's disk fails": cluster(1, 3,
			at(700*ms, 0, DiskError, "c1")),
		"all workers are asked to stop, one crashes": cluster(1, 3,
			at(700*ms, 300*ms, Stop, "w1", "w2", "w3"),
			at(800*ms, 3000*ms, Crash, "w1")),
		"the coordinator is asked to stop": cluster(1, 2,
			at(800*ms, 300*ms, Stop, "c1")),
		"a worker receives, and cannot send": cluster(1, 3,
			at(700*ms, 6000*ms, OneWayPartition, "w2")),
		"a worker hangs": cluster(1, 3,
			at(700*ms, 30*time.Second, Hang, "w2")),
		"workers join one after the other": cluster(1, 1,
			at(500*ms, 0, Join, "w2"),
			at(900*ms, 0, Join, "w3")),
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range seeds {
				plan.Seed = seed
				plan.CommitEvery = 1
				plan.CommitWindow = 1
				plan.Large = seed%2 == 1
				mustPass(t, plan)
			}
		})
	}
}

// TestFailingFirstWrites fails a disk at each write from the empty directory through the first
// election. Of three replicas another one is then away, so that the job needs this one.
func TestFailingFirstWrites(t *testing.T) {
	testutil.Extended(t)
	const firstEntry = 3 // This write follows those of the identity and the term.
	for write := 1; write <= firstWrites; write++ {
		alone := ReferencePlan(false)
		alone.FailingWrite = map[string]int{"c1": write}
		mustPass(t, alone)

		for _, host := range []string{"c1", "c2"} { // The first replica starts an election immediately.
			three := alone
			three.Replicas = 3
			three.FailingWrite = map[string]int{host: write}
			three.Faults = []Fault{{At: 2 * time.Second, For: time.Minute, Kind: Crash, Host: "c3"}}
			rep := mustPass(t, three)
			if write <= firstEntry {
				continue // Without a log it is a new member, which only the other two together can admit.
			}
			assert.LessOrEqualf(t, rep.Took, time.Minute,
				"write %d of %s fails: the job waits for c3, want it to end without", write, host)
		}
	}
}

// mustPass runs a plan, and ends the test with the trace if the checker finds anything.
func mustPass(t *testing.T, plan Plan) *Report {
	t.Helper()
	rep := runPlan(t, plan, Options{References: references(t)})
	require.Emptyf(t, rep.Violations,
		"%+v: %s\n%s", plan, strings.Join(rep.Violations, "\n"), strings.Join(rep.Trace, "\n"))

	return rep
}
