package sim

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// longJobCommits is how many times Plan.commitTime a job with long steps may take after the last repair. With
// a commit after every step, it has nine, and a flipped parameter may still repeat one.
const longJobCommits = 10

// longStepsPlan returns a plan whose steps take seconds and whose commits may be rare, so that a failure repeats
// much work. Workers return within seconds under their old IDs, and the memory of one may be corrupted.
//
// No fault slows or silences a process, so the leader has no reason to suspend a worker.
func longStepsPlan(seed uint64) Plan {
	r := seededRand(seed, "long steps")
	p := Plan{
		Seed:         seed,
		Replicas:     pick(r, []int{1, 1, 3}),
		Workers:      2 + r.IntN(3),
		CommitEvery:  pick(r, []int64{1, 3, 5}),
		CommitWindow: r.IntN(3),
		Evaluate:     r.IntN(3) == 0,
		Head:         r.IntN(3) == 0,
		Large:        r.IntN(2) == 0,
		LongSteps:    true,
		SlowPairs:    between(r, time.Second, 4*time.Second),
	}
	p.WaitTimeout = 90*time.Second + p.commitTime()

	// The faults hit the first fit or evaluation as often as the rest of the job.
	window := pick(r, []time.Duration{6, 20}) * p.SlowPairs
	crash := func(at time.Duration) Fault {
		host := pick(r, append(p.workers(), Leader))
		return Fault{At: at, For: between(r, 50*time.Millisecond, 3*time.Second), Kind: Crash, Host: host}
	}
	for range 1 + r.IntN(3) {
		p.Faults = append(p.Faults, crash(between(r, 0, window)))
	}

	// A crash soon after the flip restores the parameters before any digest has revealed it.
	if r.IntN(3) > 0 {
		flip := Fault{At: between(r, 0, window), Kind: FlippedParameter, Host: pick(r, p.workers())}
		p.Faults = append(p.Faults, flip)
		if r.IntN(2) == 0 {
			p.Faults = append(p.Faults, crash(flip.At+between(r, 0, 3*p.SlowPairs)))
		}
	}

	slices.SortStableFunc(p.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
	return p
}

// These plans suspend a healthy worker if its deadline omits work that the leader believes it to have kept.
func TestRepeatedWorkGetsItsTime(t *testing.T) {
	for _, seed := range []uint64{
		13, // Several steps are repeated after a disagreement.
		20, // A worker restarts under its ID.
	} {
		assert.Greater(t, mustPass(t, longStepsPlan(seed)).count("starts generation"), 1, "seed %d", seed)
	}
}

// Each example takes two seconds.
func TestRepeatedWork(t *testing.T) {
	const s = time.Second
	flip := Fault{At: s / 10, Kind: FlippedParameter, Host: "w1"}
	crash := Fault{At: 9 * s, For: s, Kind: Crash, Host: "w2"}
	for name, plan := range map[string]Plan{
		"a worker returns without its features":   {Head: true, Faults: []Fault{crash}},
		"a bit flips in a step":                   {Faults: []Fault{flip}},
		"a bit flips between rare commits":        {CommitEvery: 5, Large: true, Faults: []Fault{flip}},
		"a bit flips in a fit":                    {Head: true, Faults: []Fault{flip}},
		"a bit flips in a fit that a crash stops": {Head: true, Faults: []Fault{flip, crash}},
		"a bit flips in the last evaluations": {Evaluate: true, Faults: []Fault{
			{At: 215 * s, Kind: FlippedParameter, Host: "w1"},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			plan.Replicas = 1
			plan.Workers = 2
			plan.CommitEvery = cmp.Or(plan.CommitEvery, 1)
			plan.LongSteps = true
			plan.SlowPairs = 2 * s
			report := mustPass(t, plan)
			assert.Equal(t, report.count(string(FlippedParameter)), report.count("a bit of its parameters flips"))
			assert.Greater(t, report.count("starts generation"), 1, "nothing was repeated")
		})
	}
}
