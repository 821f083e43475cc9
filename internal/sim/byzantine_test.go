package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/dptune/dpt/internal/testutil"
)

// TestBadMembers plays each kind of bad member beside three honest workers, without other faults.
// The run ends like the undisturbed one, and none costs as much as the step timeout.
func TestBadMembers(t *testing.T) {
	seeds := uint64(6)
	if !testutil.IsExtended() || raceEnabled {
		seeds = 2
	}
	refs := references(t)
	for _, kind := range badKinds {
		t.Run(string(kind), func(t *testing.T) {
			var slowest time.Duration
			for seed := range seeds {
				plan := Plan{
					Seed:         seed,
					Replicas:     1,
					Workers:      3,
					CommitEvery:  1,
					CommitWindow: int(seed % 2),
					Evaluate:     true,
					Byzantine:    kind,
				}
				rep := runPlan(t, plan, Options{References: refs})
				slowest = max(slowest, rep.Took)
				for _, v := range rep.Violations {
					t.Errorf("seed %d: %s", seed, v)
				}
				if t.Failed() {
					for _, line := range rep.Trace {
						fmt.Println(line)
					}
					return
				}
			}
			t.Logf("the slowest of %d runs took %v", seeds, slowest)
		})
	}
}
