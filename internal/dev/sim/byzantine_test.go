package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/testutil"
)

// Each kind of Byzantine worker runs alongside three correct ones. The result must match the
// reference run, and recovery must not need the step timeout.
func TestByzantineWorkers(t *testing.T) {
	testutil.Extended(t)
	seeds := uint64(6)
	if raceEnabled {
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
				if seed%3 == 2 { // The steps between two commits are then not hashed.
					plan.Large = true
					plan.CommitEvery = 3
				}

				rep := runPlan(t, plan, Options{References: refs})
				slowest = max(slowest, rep.Took)
				for _, v := range rep.Violations {
					assert.Fail(t, fmt.Sprintf("seed %d: %s", seed, v))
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
