package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/worker"
)

// Equal workers arrive at random times, and nothing fails. None of them may be blamed or give up, even
// if it is a spare and a step takes longer than its timeout.
func TestHealthyWorkersAreNeverBlamed(t *testing.T) {
	seeds := uint64(2)
	if testutil.IsExtended() && !raceEnabled {
		seeds = envNumber(t, "SIM_ARRIVALS", 8)
	}

	const ms = time.Millisecond
	for _, step := range []time.Duration{20 * ms, 500 * ms, 3 * time.Second, 15 * time.Second, time.Minute} {
		for seed := range seeds {
			t.Run(fmt.Sprintf("%v, seed %d", step, seed), func(t *testing.T) { runHealthyWorkers(t, step, seed) })
		}
	}
}

// runHealthyWorkers runs a job whose steps take one worker the given time.
func runHealthyWorkers(t *testing.T, step time.Duration, seed uint64) {
	r := seededRand(seed, "arrivals", step.String())
	batch := pick(r, []int{2, 4, 16, 32})
	plan := Plan{
		Seed: seed, Replicas: 1, Workers: 1 + r.IntN(2), CommitEvery: pick(r, []int64{1, 1, 3}),
		CommitWindow: r.IntN(3), SlowSync: pick(r, []time.Duration{0, 300 * time.Millisecond}),
		Evaluate: batch >= 16 && r.IntN(2) == 0,
	}

	// A new worker matters most at the beginning and at the end of a step, and before any is measured.
	var arrival time.Duration
	for i := range 1 + r.IntN(3) {
		arrival += pick(r, []time.Duration{
			between(r, 0, step/10), step - between(r, 0, step/10), between(r, 0, 2*step),
		})
		plan.Faults = append(plan.Faults, Fault{At: arrival, Kind: Join, Host: fmt.Sprintf("w%d", 50+i)})
	}

	report := runPlan(t, plan, Options{
		Log:           true,
		FinishTimeout: 2*time.Minute + 40*step,
		Settings: func(settings *job.Settings) {
			site{batch: batch, steps: 6}.applySettings(settings)
			if plan.Evaluate {
				settings.MaxEvalSamples = 20
			}
		},
		Coordinator: useDefaultTimeouts,
		Worker:      func(cfg *worker.Config) { cfg.WaitTimeout = 10 * time.Second },
		ComputeTime: func(_ string, pairs []model.Pair) time.Duration {
			return step * time.Duration(len(pairs)) / time.Duration(batch)
		},
	})

	trace := strings.Join(report.Trace, "\n")
	require.Empty(t, report.Violations, trace)
	for _, blame := range []string{"straggler suspended", "quarantined", "evicted"} {
		assert.Zero(t, strings.Count(trace, blame), "%s:\n%s", blame, trace)
	}
}
