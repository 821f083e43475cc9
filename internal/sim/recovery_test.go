package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// These tests check how soon the throughput returns after faults.

// After the last repair, recoveredShare of the throughput must return within recoveryTime or
// recoverySteps, whichever is longer.
const recoveredShare, recoveryTime, recoverySteps = 0.9, 45 * time.Second, 5

// recoveryAfter returns the time and the steps from a repair to the first of five steps that reach
// recoveredShare of the throughput that the given step time implies. commits holds the time of each
// step.
func recoveryAfter(commits []time.Duration, repair, stepTime time.Duration) (took time.Duration, steps int, ok bool) {
	const window = 5
	for i := 0; i+window < len(commits); i++ {
		if commits[i] < repair {
			continue
		}
		steps++
		if recoveredShare*float64(commits[i+window]-commits[i]) <= float64(window*stepTime) {
			return commits[i] - repair, steps, true
		}
	}
	return 0, 0, false
}

// onWorkers returns a copy of a fault for each of the workers from first to last.
func onWorkers(f Fault, first, last int) (faults []Fault) {
	for i := first; i <= last; i++ {
		f.Host = fmt.Sprint("w", i)
		faults = append(faults, f)
	}
	return faults
}

func TestCapacityReturns(t *testing.T) {
	congestion := Fault{At: 5 * time.Second, For: 20 * time.Second, Kind: NarrowLink, Count: 100}
	slowdown := Fault{At: 5 * time.Second, For: 100 * time.Second, Kind: SlowCompute, Count: 4}
	newLeader := Fault{At: 20 * time.Second, For: time.Second, Kind: Crash, Host: "c1"}
	var repeated []Fault
	for i := range time.Duration(6) {
		f := Fault{At: (5 + 30*i) * time.Second, For: 10 * time.Second, Kind: NarrowLink, Host: "w2", Count: 300}
		repeated = append(repeated, f)
	}

	for name, s := range map[string]site{
		"six links of eight": {workers: 8, steps: 150, faults: onWorkers(congestion, 3, 8)},
		"all links":          {workers: 8, steps: 150, faults: onWorkers(congestion, 1, 8)},
		"a new leader":       {workers: 4, steps: 150, faults: append(onWorkers(congestion, 1, 3), newLeader)},
		"a WAN": {
			workers: 4, steps: 150, roundTrip: 40 * time.Millisecond, faults: onWorkers(congestion, 1, 2),
		},
		"repeated congestion":    {workers: 3, steps: 480, faults: repeated},
		"a slow worker":          {workers: 2, steps: 300, faults: onWorkers(slowdown, 2, 2)},
		"a slow required worker": {workers: 2, minNodes: 2, steps: 300, faults: onWorkers(slowdown, 2, 2)},
		"long steps": {
			workers: 3, steps: 32, exampleTime: func(string) time.Duration { return 20 * time.Second },
			faults: []Fault{{At: 150 * time.Second, For: 500 * time.Second, Kind: SlowCompute, Host: "w3", Count: 4}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s.batch = s.workers
			run := s.run(t)
			require.Greater(t, run.stepTime(5), 1.1*run.steps[4].Seconds, "the fault had no effect")

			repair := (&Plan{Faults: s.faults}).end()
			took, steps, ok := recoveryAfter(run.commits, repair, run.commits[4]-run.commits[3])
			require.True(t, ok, "the throughput has not returned")
			t.Logf("recovered after %v and %d steps", took, steps)
			if steps > recoverySteps {
				assert.LessOrEqual(t, took, recoveryTime)
			}
		})
	}
}

// A step is slow if it takes half as long again as one without the degraded worker.
func TestDegradedLinkCostsThreeSteps(t *testing.T) {
	for _, workers := range []int{3, 4, 8} {
		for _, kbit := range []int{50, 200, 800} {
			for _, roundTrip := range []time.Duration{0, 40 * time.Millisecond} {
				t.Run(fmt.Sprint(workers, " workers, ", kbit, " kbit, ", roundTrip), func(t *testing.T) {
					f := Fault{At: 5 * time.Second, For: time.Hour, Kind: NarrowLink, Host: "w2", Count: kbit}
					s := site{workers: workers, batch: workers, steps: 30, roundTrip: roundTrip, faults: []Fault{f}}
					run := s.run(t)
					without := (2*exampleTime + roundTrip).Seconds()
					slow := 0
					for _, step := range run.steps[1:] {
						if step.Seconds > 1.5*without {
							slow++
						}
					}
					assert.LessOrEqual(t, slow, 3)
					assert.Less(t, run.stepTime(25), 1.05*without)
				})
			}
		}
	}
}
