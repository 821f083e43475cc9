package steptime

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

const (
	ms        = time.Millisecond
	mbit      = 1e6 / 8
	dpt, lora = 40_000, 4_425_000 // These are the bytes of exact gradients.
)

var (
	lan = Worker{MicroBatch: 300 * ms, Link: Link{200 * time.Microsecond, 1000 * mbit, 1000 * mbit}}
	wan = Worker{MicroBatch: 300 * ms, Link: Link{40 * ms, 10 * mbit, 100 * mbit}}

	slow   = Worker{MicroBatch: 3000 * ms, Link: lan.Link}
	narrow = Worker{MicroBatch: 300 * ms, Link: Link{ms, mbit, mbit}}
	far    = Worker{MicroBatch: 300 * ms, Link: Link{300 * ms, 1000 * mbit, 1000 * mbit}}
)

// cluster returns the given workers, followed by n copies of usual.
func cluster(n int, usual Worker, others ...Worker) []Worker {
	return slices.Concat(others, slices.Repeat([]Worker{usual}, n))
}

// span returns the integers in [from, to).
func span(from, to int) (list []int) {
	for i := from; i < to; i++ {
		list = append(list, i)
	}
	return list
}

func TestPredict(t *testing.T) {
	const messages = 30 * messageTime
	for name, test := range map[string]struct {
		group     []Worker
		algorithm Algorithm
		compute   time.Duration
		allReduce time.Duration
	}{
		"one worker":      {cluster(1, wan), Ring, 4800 * ms, 0},
		"direct on a WAN": {cluster(16, wan), Direct, 300 * ms, 40*ms + 60*ms + messages},
		"ring on a WAN":   {cluster(16, wan), Ring, 300 * ms, 600*ms + 60*ms + messages},
		"a narrow link":   {cluster(15, wan, narrow), Direct, 300 * ms, 40*ms + 600*ms + messages},
		"a slow worker":   {cluster(15, wan, slow), Direct, 600 * ms, 40*ms + 60*ms + messages},
		"uneven shares":   {cluster(3, Worker{MicroBatch: ms}), Ring, 6 * ms, 4 * messageTime},
	} {
		t.Run(name, func(t *testing.T) {
			got := Predict(Job{MicroBatches: 16, GradientSize: dpt}, test.group, test.algorithm)
			assert.Equal(t, test.compute, got.Compute)
			assert.InDelta(t, test.allReduce, got.AllReduce, float64(time.Microsecond))
		})
	}
}

func TestChoose(t *testing.T) {
	required := narrow
	required.Required = true
	slowOnWAN := Worker{MicroBatch: 3000 * ms, Link: wan.Link}

	for name, test := range map[string]struct {
		job       Job
		workers   []Worker
		want      []int
		algorithm Algorithm
	}{
		"4 on a LAN":               {Job{GradientSize: dpt}, cluster(4, lan), span(0, 4), Ring},
		"16 on a LAN":              {Job{GradientSize: dpt}, cluster(16, lan), span(0, 16), Ring},
		"16 on a LAN, LoRA":        {Job{GradientSize: lora}, cluster(16, lan), span(0, 16), Ring},
		"16 on a WAN":              {Job{GradientSize: dpt}, cluster(16, wan), span(0, 16), Direct},
		"16 on a WAN, LoRA":        {Job{GradientSize: lora}, cluster(16, wan), span(0, 1), Ring},
		"more than micro-batches":  {Job{GradientSize: dpt}, cluster(20, lan), span(0, 16), Ring},
		"no gain, but no loss":     {Job{GradientSize: dpt}, cluster(9, lan), span(0, 9), Ring},
		"a slow worker":            {Job{GradientSize: dpt}, cluster(4, lan, slow), span(1, 5), Ring},
		"a narrow link":            {Job{GradientSize: dpt}, cluster(15, lan, narrow), span(1, 16), Ring},
		"a distant worker":         {Job{GradientSize: dpt}, cluster(16, lan, far), span(1, 17), Ring},
		"all three":                {Job{GradientSize: dpt}, cluster(8, lan, slow, narrow, far), span(3, 11), Ring},
		"a narrow link that helps": {Job{GradientSize: dpt}, cluster(1, lan, narrow), span(0, 2), Ring},
		"a narrow link that barely helps": {
			Job{GradientSize: 20_000}, cluster(7, lan, narrow), span(1, 8), Ring,
		},
		"the faster of two, alone":   {Job{GradientSize: lora}, cluster(1, wan, slowOnWAN), span(1, 2), Ring},
		"a required worker":          {Job{GradientSize: lora}, cluster(2, lan, required), span(0, 1), Ring},
		"a minimum size":             {Job{GradientSize: dpt, MinWorkers: 5}, cluster(4, lan, slow), span(0, 5), Ring},
		"a fixed algorithm":          {Job{GradientSize: dpt, Algorithm: Direct}, cluster(4, lan), span(0, 4), Direct},
		"too many for a mesh, a WAN": {Job{MinWorkers: 65}, cluster(65, wan), span(0, 65), Ring},
	} {
		t.Run(name, func(t *testing.T) {
			test.job.MicroBatches = 16
			got := Choose(test.job, test.workers)
			assert.Equal(t, test.want, got.Workers)
			assert.Equal(t, test.algorithm, got.Algorithm)
		})
	}
}

func TestAnotherWorkerNeverSlowsTheChoice(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	kinds := []Worker{lan, wan, slow, narrow, far}
	for range 300 {
		job := Job{MicroBatches: 1 + random.IntN(32), GradientSize: random.IntN(lora), Algorithm: Direct}
		workers := cluster(1+random.IntN(16), kinds[random.IntN(2)])
		before := Choose(job, workers)
		after := Choose(job, append(workers, kinds[random.IntN(len(kinds))]))
		assert.Truef(t, IsNoSlower(before.Estimate, after.Estimate), "%+v: from %+v to %+v", job, before, after)
	}
}

func TestHysteresis(t *testing.T) {
	const never = 1000
	// stepsUntilChange feeds h a cycle of step times for the next group.
	stepsUntilChange := func(h *Hysteresis, current time.Duration, preferred bool, next ...time.Duration) int {
		for step := range never {
			if h.Step(Estimate{Compute: current}, Estimate{Compute: next[step%len(next)]}, preferred) {
				return step + 1
			}
		}
		return never
	}

	for name, test := range map[string]struct {
		current   time.Duration
		next      []time.Duration
		preferred bool
		want      int
	}{
		"a large gain":             {600 * ms, []time.Duration{300 * ms}, false, 4},
		"a gain of 5%":             {315 * ms, []time.Duration{300 * ms}, false, 17},
		"a gain of 3%":             {1030 * ms, []time.Duration{1000 * ms}, false, never},
		"below the resolution":     {12 * ms, []time.Duration{4 * ms}, false, never},
		"an intermittent gain":     {600 * ms, []time.Duration{300 * ms, 300 * ms, 600 * ms}, false, never},
		"very long steps":          {time.Minute, []time.Duration{time.Second}, false, 1},
		"preferred and as fast":    {300 * ms, []time.Duration{302 * ms}, true, 4},
		"preferred, but 4% slower": {300 * ms, []time.Duration{312 * ms}, true, never},
	} {
		t.Run(name, func(t *testing.T) {
			assert.Equal(t, test.want, stepsUntilChange(new(Hysteresis), test.current, test.preferred, test.next...))
		})
	}

	t.Run("backoff", func(t *testing.T) {
		var h Hysteresis
		for _, want := range []int{4, 8, 16} {
			assert.Equal(t, want, stepsUntilChange(&h, 600*ms, false, 300*ms))
		}
		stepsUntilChange(&h, 300*ms, false, 300*ms)
		assert.Equal(t, 4, stepsUntilChange(&h, 600*ms, false, 300*ms), "after a calm period")
	})

	t.Run("backoff delays a gain by at most ten seconds", func(t *testing.T) {
		h := Hysteresis{backoff: maxBackoff}
		assert.Equal(t, 2, stepsUntilChange(&h, 4*time.Second, false, 100*ms))
		assert.Equal(t, 25, stepsUntilChange(&h, 400*ms, false, 300*ms), "a smaller slowdown")
		assert.Greater(t, stepsUntilChange(&h, 300*ms, true, 300*ms), 100, "a change without a gain")
	})
}
