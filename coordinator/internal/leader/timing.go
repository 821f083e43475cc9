package leader

import (
	"fmt"
	"math"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
)

// timingWeight is the weight of the newest step in the moving averages of a timing.
const timingWeight = 0.125

// timing holds moving averages over a job's gradient steps.
type timing struct {
	steps  int     // The number of steps that this leader has seen completed.
	tokens float64 // The cost of a global batch.
	// The remaining fields are in seconds, and restart with each generation.
	step      float64
	compute   float64 // The longest computation of any rank.
	allReduce float64
}

// recentTimes holds the latest durations of something: at least two, and at most eight or as many
// as take five seconds.
type recentTimes []time.Duration

func (r recentTimes) isFull() bool {
	var sum time.Duration
	for _, d := range r {
		sum += d
	}
	return len(r) >= 8 || len(r) >= 2 && sum >= 5*time.Second
}

func (r *recentTimes) add(d time.Duration) {
	*r = append(*r, d)
	for (*r)[1:].isFull() {
		*r = (*r)[1:]
	}
}

// recordTiming adds a completed step to the job's timing, and reviews the group.
func (g *generation) recordTiming(t ids.Step, reports *stepReports, seconds float64) {
	if g.run.job.Spec.StepKind(t) != coordpb.StepKind_STEP_KIND_GRADIENT {
		return
	}

	// The rank that enters the all-reduce last does not wait for the others.
	limit := time.Since(reports.sent)
	compute := time.Duration(0)
	allReduce := limit
	for _, r := range reports.reports {
		compute = max(compute, min(time.Duration(r.GradientNs), limit))
		allReduce = min(allReduce, max(time.Duration(r.ReduceNs), 0))
	}
	g.reduces.add(allReduce)

	tokens := 0
	for _, cost := range reports.costs {
		tokens += cost
	}

	// The first samples are weighted equally.
	average := func(mean *float64, sample float64, count int) {
		*mean += math.Max(timingWeight, 1/float64(count)) * (sample - *mean)
	}
	g.completed++
	timing := &g.run.timing
	timing.steps++
	average(&timing.tokens, float64(tokens), timing.steps)
	average(&timing.step, seconds, g.completed)
	average(&timing.compute, compute.Seconds(), g.completed)
	average(&timing.allReduce, allReduce.Seconds(), g.completed)

	reviewInterval := 1 + len(g.ranks)/64 // A review of a large group takes milliseconds.
	if timing.steps%reviewInterval == 0 {
		g.review(true)
	}
}

// describeBottleneck says what limits the generation's steps, or returns "" before the first.
func (g *generation) describeBottleneck() string {
	if g.completed == 0 {
		return ""
	}

	t := g.run.timing
	rest := max(0, t.step-t.compute-t.allReduce)
	limit := "computation"
	switch {
	case t.allReduce > max(t.compute, rest):
		limit = "the network"
	case rest > t.compute:
		limit = "updates and commits"
	case len(g.ranks) >= g.run.microBatches():
		limit = "the computation of one micro-batch"
	}

	show := func(seconds float64) time.Duration { return roundTime(time.Duration(seconds * float64(time.Second))) }
	allReduce := ""
	if len(g.ranks) > 1 {
		allReduce = fmt.Sprintf("%v for the %s all-reduce, ", show(t.allReduce), g.algorithm)
	}
	return fmt.Sprintf("%s (a step takes %v to compute, %s%v to update and commit)",
		limit, show(t.compute), allReduce, show(rest))
}
