package selection

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/internal/steptime"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// Every rule of this package has a row here or in selector_test.go that fails without it.

// rule is a situation, and what the selector makes of it.
type rule struct {
	name string
	got  func() any
	want any
}

func checkRules(t *testing.T, rules []rule) {
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { assert.Equal(t, r.want, r.got()) })
		})
	}
}

func alike(n int, m machine) []machine { return slices.Repeat([]machine{m}, n) }

// running returns a cluster whose first workers form a ring.
func running(microBatches, members int, machines ...machine) *cluster {
	c := newCluster(microBatches, machines...)
	c.start(members, steptime.Ring)
	return c
}

func (c *cluster) worker(name rune) *tracker.Worker { return c.in.Available[name-'a'] }

// connect measures the links between the named workers, with the given number of samples each.
func (c *cluster) connect(from, to string, samples int, link steptime.Link) {
	for _, a := range from {
		for _, b := range to {
			for i := 0; i < samples && a != b; i++ {
				c.worker(a).AddLinkSample(c.worker(b), link)
			}
		}
	}
}

// setSpeed replaces a worker's speed by measurements of one micro-batch each.
func (c *cluster) setSpeed(name rune, times ...time.Duration) {
	c.worker(name).Throughput = tracker.Throughput{}
	for _, took := range times {
		c.worker(name).Measure(300, took)
	}
}

func (c *cluster) makeIdle(name rune) {
	for !c.worker(name).IsIdle() {
		c.worker(name).RecordIdleStep()
	}
}

// described returns the selector's view of a worker after a step.
func (c *cluster) described(name rune) steptime.Worker {
	c.step(ms)
	return c.describe(c.in.Available, tracker.PeersOf(c.in.Available))[name-'a']
}

// formed returns the members of the next group.
func (c *cluster) formed() string { return names(c.Form(c.in).Group.Members) }

// formedWithoutFirst returns the members of the group that follows the failure of worker a.
func (c *cluster) formedWithoutFirst() string {
	c.step(ms)
	c.in.Available = c.in.Available[1:]
	return c.formed()
}

// regrouped reviews the group without a step, and returns the next members, or "" if it stays.
func (c *cluster) regrouped() string {
	if c.Review(c.in).Regroup == "" {
		return ""
	}
	return c.formed()
}

// stepsWith runs steps and returns those whose decision matches.
func (c *cluster) stepsWith(matches func(Decision) bool, allReduces ...time.Duration) (steps []int) {
	for i, allReduce := range allReduces {
		d := c.step(allReduce)
		if matches(d) {
			steps = append(steps, i+1)
		}
	}
	return steps
}

func times(n int, d time.Duration) []time.Duration { return slices.Repeat([]time.Duration{d}, n) }

func regroups(d Decision) bool   { return d.Regroup != "" }
func abandons(d Decision) bool   { return d.Abandon }
func remeasures(d Decision) bool { return d.Measure.Stale != nil }
func retries(d Decision) bool    { return d.Measure.Retry != nil }

var noSteps []int

func TestRulesForMissingAndNoisyMeasurements(t *testing.T) {
	checkRules(t, []rule{
		{"an unmeasured link is like the others", func() any {
			return running(3, 2, machine{link: wan}, machine{link: wan}, machine{unmeasured: true}).
				described('c').Link.RoundTrip
		}, wan.RoundTrip},
		{"a new leader without measurements assumes a WAN", func() any {
			c := newCluster(4, alike(4, machine{unmeasured: true})...)
			c.cfg.Resumed = true
			c.Form(c.in)
			c.in.Now = c.in.Now.Add(time.Minute)
			return c.Form(c.in).Group.Algorithm
		}, steptime.Direct},
		{"an unmeasured speed is like the others", func() any {
			return running(3, 2, machine{}, machine{}, machine{untried: true}).described('c').MicroBatch
		}, 300 * ms},
		{"a slightly lower speed is noise", func() any {
			c := running(3, 3, make([]machine, 3)...)
			c.setSpeed('c', 330*ms)
			return c.described('c').MicroBatch
		}, 300 * ms},
		{"a clearly higher speed is not", func() any {
			c := running(3, 3, make([]machine, 3)...)
			c.setSpeed('c', 150*ms)
			return c.described('c').MicroBatch
		}, 150 * ms},
		{"a peak above the others' mean is not slow", func() any {
			c := running(3, 3, make([]machine, 3)...)
			c.setSpeed('a', 150*ms, 450*ms, 450*ms)
			c.setSpeed('b', 150*ms, 450*ms, 450*ms)
			return c.described('c').MicroBatch
		}, 150 * ms},
		{"a review waits for a sample of each member's link", func() any {
			c := newCluster(2, alike(3, machine{unmeasured: true})...)
			c.connect("a", "c", 1, narrow)
			c.start(2, steptime.Ring)
			return c.stepsWith(regroups, times(10, ms)...)
		}, noSteps},
		{"a worker that is tried again is assumed to have recovered", func() any {
			c := running(3, 1, machine{}, machine{slowdown: 10}, machine{slowdown: 10})
			c.worker('c').Retrying = true
			return c.described('c').MicroBatch
		}, 300 * ms},
	})
}

func TestRulesForFormingAGroup(t *testing.T) {
	checkRules(t, []rule{
		{"a failure keeps the other members", func() any {
			return running(3, 3, machine{}, machine{}, machine{link: distant}).formedWithoutFirst()
		}, "bc"},
		{"a replacement needs only one sample of its link", func() any {
			c := running(2, 2, machine{}, machine{}, machine{unmeasured: true})
			c.connect("c", "b", 1, lan)
			return c.formedWithoutFirst()
		}, "bc"},
		{"a required replacement needs none", func() any {
			c := running(2, 2, machine{}, machine{}, machine{unmeasured: true})
			c.in.MinWorkers = 2
			return c.formedWithoutFirst()
		}, "bc"},
		{"any other spare needs two", func() any {
			c := running(2, 1, machine{}, machine{unmeasured: true})
			c.connect("b", "a", 1, lan)
			return c.stepsWith(regroups, times(10, 0)...)
		}, noSteps},
		{"a group below the minimum takes any worker", func() any {
			c := running(2, 1, machine{}, machine{unmeasured: true})
			c.in.MinWorkers = 2
			return c.regrouped()
		}, "ab"},
		{"so does a step that needs all", func() any {
			c := running(2, 1, machine{}, machine{unmeasured: true})
			c.in.NeedsAll = true
			return c.regrouped()
		}, "ab"},
	})
}

// demoted returns a group of a and b, from which c was removed.
func demoted(microBatches int, third machine) *cluster {
	c := running(microBatches, 3, machine{}, machine{}, third)
	c.start(2, steptime.Ring)
	return c
}

func TestRulesForChangingTheGroup(t *testing.T) {
	checkRules(t, []rule{
		{"a removed worker returns only if the gain lasts", func() any {
			return demoted(3, machine{}).stepsWith(regroups, times(20, ms)...)
		}, []int{4}},
		{"it also returns without a gain", func() any {
			return demoted(4, machine{}).stepsWith(regroups, times(20, ms)...)
		}, []int{4}},
		{"a newcomer must not slow the step", func() any {
			far := machine{slowdown: 10, link: steptime.Link{RoundTrip: 150 * ms, Up: 1e9, Down: 1e9}}
			return running(4, 2, far, far, far).stepsWith(regroups, 150*ms)
		}, noSteps},
		{"an idle member leaves", func() any {
			c := running(3, 3, machine{}, machine{}, machine{slowdown: 100})
			c.makeIdle('c')
			return c.stepsWith(regroups, times(20, ms)...)
		}, []int{4}},
		{"it leaves at once if steps are long", func() any {
			c := running(3, 3, machine{slowdown: 10}, machine{slowdown: 10}, machine{slowdown: 100})
			c.makeIdle('c')
			return c.stepsWith(regroups, times(20, ms)...)
		}, []int{1}},
		{"slow steps in flight are abandoned", func() any {
			return running(2, 2, machine{}, machine{link: distant}).stepsWith(abandons, times(4, time.Second)...)
		}, []int{4}},
		{"others are completed", func() any {
			return demoted(4, machine{}).stepsWith(abandons, times(20, ms)...)
		}, noSteps},
		{"a large group is compared less often", func() any {
			c := newCluster(64, make([]machine, 64)...)
			c.start(64, steptime.Direct)
			return c.stepsWith(regroups, times(10, 10*ms)...)
		}, []int{8}},
	})
}

// congested returns a group on a LAN whose all-reduce has become slow, and whose links have
// therefore been discarded.
func congested(members int) *cluster {
	c := running(members, members, make([]machine, members)...)
	c.stepsWith(remeasures, times(warmupSteps, time.Second)...)
	for _, w := range c.step(time.Second).Measure.Stale {
		w.ForgetLinks()
	}
	return c
}

// twoSites returns a congested group whose workers d and e turn out to be far from the others. Only
// d has been measured against the first member.
func twoSites() *cluster {
	c := congested(5)
	c.connect("abc", "abc", 2, lan)
	c.connect("d", "e", 2, lan)
	c.connect("a", "d", 1, distant)
	c.connect("b", "e", 1, distant)
	return c
}

func TestRulesForSlowAllReduces(t *testing.T) {
	pair := func(allReduces ...time.Duration) []int {
		c := running(2, 2, machine{}, machine{})
		c.in.MinWorkers = 2
		return c.stepsWith(remeasures, allReduces...)
	}

	checkRules(t, []rule{
		{"they have the links measured again, but rarely", func() any {
			return pair(times(60, time.Second)...)
		}, []int{3, 27, 51}},
		{"a very slow one suffices", func() any { return pair(append(times(19, ms), time.Second)...) }, []int{20}},
		{"jitter does not", func() any { return pair(append(times(19, ms), 300*ms)...) }, noSteps},
		{"nor do links that explain them", func() any {
			return running(2, 2, machine{link: wan}, machine{link: wan}).stepsWith(remeasures, times(20, 150*ms)...)
		}, noSteps},
		{"measurements in progress are not discarded", func() any {
			return congested(3).stepsWith(remeasures, times(60, time.Second)...)
		}, noSteps},
		{"the members are measured first", func() any {
			c := newCluster(2, make([]machine, 3)...)
			c.Start(c.in, Group{Members: c.in.Available[1:]})
			return names(c.Review(c.in).Measure.Links.Of)
		}, "bca"},

		{"if good links do not explain them, all are measured against the first member", func() any {
			return names(twoSites().step(time.Second).Measure.Links.To)
		}, "a"},
		{"only its site remains", func() any {
			c := twoSites()
			c.stepsWith(regroups, times(10, time.Second)...)
			return c.formed()
		}, "abc"},
		{"that ends when it leaves", func() any {
			c := twoSites()
			c.step(time.Second)
			c.Start(c.in, Group{Members: c.in.Available[1:3]})
			return names(c.Review(c.in).Measure.Links.To)
		}, "bc"},
	})
}

// retriesAfterReturn returns the steps after which a slow spare is tried again, once it has been a
// member with the given slowdown.
func retriesAfterReturn(slowdown time.Duration) []int {
	c := running(2, 2, machine{}, machine{}, machine{slowdown: 10})
	c.stepsWith(retries, times(35, ms)...)
	c.start(3, steptime.Ring)
	c.setSpeed('c', slowdown*300*ms)
	c.step(ms)
	c.start(2, steptime.Ring)
	return c.stepsWith(retries, times(80, ms)...)
}

func TestRulesForUnusedWorkers(t *testing.T) {
	// A step takes 301 ms, so 34 of them exceed the first backoff.
	retriesOf := func(spare machine) []int {
		return running(2, 2, machine{}, machine{}, spare).stepsWith(retries, times(700, ms)...)
	}
	canEvaluate := func(spare machine, hasState bool, left time.Duration) bool {
		c := running(2, 2, machine{}, machine{}, spare)
		return c.CanEvaluate(c.worker('c'), hasState, left)
	}

	checkRules(t, []rule{
		{"a spare is tried again after a growing backoff", func() any {
			return retriesOf(machine{link: narrow})
		}, []int{35, 102, 202, 302, 402, 502, 602}},
		{"it grows further if a step would wait for the spare", func() any {
			return retriesOf(machine{slowdown: 10})
		}, []int{35, 102, 235, 460, 685}},
		{"an idle member is tried again too", func() any {
			c := running(2, 2, machine{}, machine{slowdown: 10})
			c.in.MinWorkers = 2
			c.makeIdle('b')
			return c.stepsWith(retries, times(40, ms)...)
		}, []int{35}},
		{"its backoff waits for the result", func() any {
			c := running(2, 2, machine{}, machine{slowdown: 10})
			c.makeIdle('b')
			c.worker('b').Retrying = true
			return c.stepsWith(retries, times(40, ms)...)
		}, noSteps},
		{"a slow spare then joins at once", func() any {
			c := demoted(3, machine{slowdown: 10})
			c.stepsWith(retries, times(35, ms)...)
			c.worker('c').Retrying = true
			return c.regrouped()
		}, "abc"},
		{"its backoff continues if it is still slow", func() any { return retriesAfterReturn(10) }, []int{68}},
		{"and restarts if it has recovered", func() any { return retriesAfterReturn(1) }, []int{35}},

		{"a nearby spare evaluates", func() any { return canEvaluate(machine{link: wan}, false, 0) }, true},
		{"a slow one does not", func() any { return canEvaluate(machine{slowdown: 3}, true, time.Hour) }, false},
		{"nor an unmeasured one", func() any { return canEvaluate(machine{unmeasured: true}, false, 0) }, false},
		{"nor a distant one", func() any { return canEvaluate(machine{link: distant}, false, time.Second) }, false},
		{"unless it has time", func() any { return canEvaluate(machine{link: distant}, false, time.Minute) }, true},
		{"or the state", func() any { return canEvaluate(machine{link: distant}, true, time.Second) }, true},
	})
}
