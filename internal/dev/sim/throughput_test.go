package sim

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
)

// These tests measure step times on the fake clock, with workers of unequal speed.
//
// They compare against two bounds. The divisible ideal is the total work over the total speed,
// which few micro-batches cannot approach: eight equal ones on speeds 3, 3, 3 and 1 reach only 80%
// of it. The other bound is the optimal assignment of whole micro-batches.

// rowTime is how long a worker of full speed computes a row: 100 to 200 ms for a micro-batch of two
// examples.
const rowTime = time.Millisecond

// warmUp is how many steps at the beginning do not count, because the speeds are not known yet.
const warmUp = 8

// workload is a job and the speeds of its workers.
type workload struct {
	batch, micro int   // examples in a batch and in a micro-batch
	epochs       int   // of two steps each
	slowBy       []int // for each worker, the factor by which it is slower than full speed
	faults       []Fault
}

// runPlan runs the job and returns its settings and its steps.
func (s workload) runPlan(t *testing.T) (job.Settings, []coordinator.StepRecord) {
	t.Helper()
	plan := Plan{Seed: 1, Replicas: 1, Workers: len(s.slowBy), CommitEvery: 1, CommitWindow: 1, Faults: s.faults}
	change := func(set *job.Settings) {
		set.BatchSize = s.batch
		set.MicroBatch = s.micro
		set.Shots = 2 * s.batch
		set.Epochs = s.epochs
		set.MaxSourceLength = 256
		set.Data = ""
	}

	for i, f := range s.slowBy {
		if f > 1 {
			host := fmt.Sprintf("w%d", i+1)
			plan.Faults = append(plan.Faults, Fault{For: time.Hour, Kind: SlowCompute, Host: host, Count: f})
		}
	}

	settings := plan.settings()
	change(&settings)
	rep := runPlan(t, plan, Options{Settings: change, ComputeTime: func(_ string, pairs []model.Pair) time.Duration {
		rows := 0
		for _, p := range pairs {
			rows += len(p.Source) + len(p.Target) + settings.PromptLength
		}
		return time.Duration(rows) * rowTime
	}})
	require.Empty(t, rep.Violations)
	require.Len(t, rep.References, 1)

	return settings, slices.Collect(maps.Values(rep.References))[0].Steps
}

// ideals returns the seconds that steps take at best, if the work is divisible and if it is not.
func (s workload) ideals(
	t *testing.T, settings job.Settings, steps []coordinator.StepRecord,
) (divisible, whole float64) {
	t.Helper()
	job, err := job.Load(settings, (&process{world: &world{}}).logger())
	require.NoError(t, err)
	var speeds []float64
	var sum float64

	for _, f := range s.slowBy {
		speeds = append(speeds, 1/float64(f))
		sum += 1 / float64(f)
	}

	for _, r := range steps {
		costs := slices.Clone(job.Plan(r.Step).Costs)
		total := 0
		for _, c := range costs {
			total += c
		}
		divisible += float64(total) / sum * rowTime.Seconds()
		whole += best(costs, speeds) * rowTime.Seconds()
	}

	return divisible, whole
}

// best returns the optimal makespan, by branch and bound.
func best(costs []int, speeds []float64) float64 {
	slices.SortFunc(costs, func(a, b int) int { return b - a })
	var total, sum float64
	for _, c := range costs {
		total += float64(c)
	}

	for _, v := range speeds {
		sum += v
	}

	least := math.Inf(1)
	tried := 0
	loads := make([]float64, len(speeds))
	var search func(i int, end float64)
	search = func(i int, end float64) {
		tried++
		if end >= least || tried > 1<<20 || least <= total/sum*1.01 {
			return
		}
		if i == len(costs) {
			least = end
			return
		}

		for r := range loads {
			loads[r] += float64(costs[i])
			search(i+1, max(end, loads[r]/speeds[r]))
			loads[r] -= float64(costs[i])
		}
	}

	search(0, 0)
	return least
}

func seconds(steps []coordinator.StepRecord) (sum float64) {
	for _, r := range steps {
		sum += r.Seconds
	}
	return sum
}

func TestThroughputWithASlowWorker(t *testing.T) {
	testutil.Extended(t)
	if raceEnabled {
		t.Skip("long jobs without faults: other tests play the same code under the race detector")
	}
	for _, s := range []workload{
		{batch: 16, micro: 1, slowBy: []int{1, 1, 1, 3}},
		{batch: 32, micro: 2, slowBy: []int{1, 1, 1, 3}},
		{batch: 16, micro: 2, slowBy: []int{1, 1, 1, 3}}, // the programs' defaults
		{batch: 16, micro: 2, slowBy: []int{1, 1, 1, 1}},
		{batch: 16, micro: 2, slowBy: []int{1, 1, 1, 12}}, // The slow worker is best left idle.
	} {
		name := fmt.Sprintf("batch %d in micro-batches of %d, slow by %v", s.batch, s.micro, s.slowBy)
		t.Run(name, func(t *testing.T) {
			s.epochs = 16
			settings, steps := s.runPlan(t)
			steps = steps[warmUp:]
			divisible, whole := s.ideals(t, settings, steps)
			took := seconds(steps)
			t.Logf("%d steps in %.2f s: %.1f%% of the divisible ideal, %.1f%% of the optimal assignment",
				len(steps), took, 100*divisible/took, 100*whole/took)
			assert.GreaterOrEqualf(t, whole/took, 0.85, "%.1f%% of the optimal assignment", 100*whole/took)

			if s.batch/s.micro >= 16 {
				assert.GreaterOrEqualf(t, divisible/took, 0.85, "%.1f%% of the divisible ideal", 100*divisible/took)
			}
		})
	}
}

// A worker that slows to a third of its speed delays only a few steps, and regains its share of the
// work when it recovers.
func TestThroughputAfterASpeedChanges(t *testing.T) {
	if raceEnabled {
		t.Skip("long jobs without faults: other tests play the same code under the race detector")
	}

	s := workload{
		batch:  16,
		micro:  1,
		epochs: 48,
		slowBy: []int{1, 1, 1, 1},
		faults: []Fault{{At: 6 * time.Second, For: 8 * time.Second, Kind: SlowCompute, Host: "w4", Count: 3}},
	}

	settings, steps := s.runPlan(t)
	var at float64
	var before, during, after []coordinator.StepRecord
	slow := workload{slowBy: []int{1, 1, 1, 3}}

	// The start and the warm-up take about 3 s, so the worker slows down about 3 s into these steps.
	for _, r := range steps[warmUp:] {
		at += r.Seconds
		switch {
		case at < 2.5:
			before = append(before, r)
		case at > 6.5 && at < 11:
			during = append(during, r)
		case at > 17:
			after = append(after, r)
		}
	}

	for name, c := range map[string]struct {
		shape workload
		steps []coordinator.StepRecord
	}{"before": {s, before}, "while it is slow": {slow, during}, "after": {s, after}} {
		require.NotEmptyf(t, c.steps, "no steps %s, in all %.1f s", name, at)

		divisible, _ := c.shape.ideals(t, settings, c.steps)
		got := divisible / seconds(c.steps)
		t.Logf("%s: %d steps, %.1f%% of the divisible ideal", name, len(c.steps), 100*got)
		assert.GreaterOrEqualf(t, got, 0.85, "%s: %.1f%% of the ideal", name, 100*got)
	}
}
