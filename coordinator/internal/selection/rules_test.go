package selection

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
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
		c.worker(name).ScheduleMeasurement(false, false)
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

// stepsWith runs steps and returns those whose decision matches. It completes trials at once.
func (c *cluster) stepsWith(matches func(Decision) bool, allReduces ...time.Duration) (steps []int) {
	for i, allReduce := range allReduces {
		d := c.step(allReduce)
		if matches(d) {
			steps = append(steps, i+1)
		}
		for _, w := range d.Measure.Trials {
			c.RecordTrial(w)
		}
	}
	return steps
}

func times(n int, d time.Duration) []time.Duration { return slices.Repeat([]time.Duration{d}, n) }

func regroups(d Decision) bool   { return d.Regroup != "" }
func abandons(d Decision) bool   { return d.Abandon }
func remeasures(d Decision) bool { return d.Measure.Stale != nil }
func tries(d Decision) bool      { return d.Measure.Trials != nil }
func wakes(d Decision) bool      { return d.Measure.Idle != nil }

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
		{"a review waits for the members' links", func() any {
			c := newCluster(2, alike(2, machine{unmeasured: true})...)
			c.connect("a", "b", 1, lan)
			c.start(2, steptime.Direct)
			return c.stepsWith(regroups, times(10, ms)...)
		}, noSteps},
	})
}

func TestRulesForFormingAGroup(t *testing.T) {
	checkRules(t, []rule{
		{"a failure keeps the other members", func() any {
			return running(3, 3, machine{}, machine{}, machine{link: narrow}).formedWithoutFirst()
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
		{"a spare needs no trial before the first step", func() any {
			return running(2, 1, machine{}, machine{untried: true}).regrouped()
		}, "ab"},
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
		{"it returns at once if it has recovered", func() any {
			c := demoted(3, machine{slowdown: 10})
			c.setSpeed('c', 300*ms)
			c.RecordTrial(c.worker('c'))
			return c.regrouped()
		}, "abc"},
		{"it has not recovered at half the speed", func() any {
			c := demoted(12, machine{slowdown: 10})
			c.setSpeed('c', 600*ms)
			c.RecordTrial(c.worker('c'))
			return c.stepsWith(regroups, times(20, ms)...)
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
// therefore been discarded. Each worker knows that a measurement usually takes 10 ms.
func congested(members int) (*cluster, *tracker.Tracker) {
	c := running(members, members, make([]machine, members)...)
	workers := tracker.New(slog.New(slog.DiscardHandler))
	for _, w := range c.in.Available {
		w.Outbox = make(chan *coordpb.CoordinatorMessage, 8)
	}
	for _, w := range c.in.Available[1:] {
		w.RefreshLink()
		workers.MeasureLinks(time.Now(), []*tracker.Worker{w}, c.in.Available[:1])
		time.Sleep(10 * ms)
		workers.RecordLink(w, &coordpb.LinkReport{PeerId: "a", Up: lan.Up, Down: lan.Down})
	}

	c.step(time.Second)
	for _, w := range c.step(time.Second).Measure.Stale {
		w.ForgetLinks()
	}
	return c, workers
}

// twoSites returns a congested group whose workers d and e turn out to be far from the others.
func twoSites(samples int) *cluster {
	c, _ := congested(5)
	c.connect("abc", "abc", 2, lan)
	c.connect("d", "e", 2, lan)
	c.connect("abc", "de", samples, distant)
	return c
}

func TestRulesForSlowAllReduces(t *testing.T) {
	spike := func(c *cluster, at int) []int {
		return c.stepsWith(remeasures, append(times(at-1, 80*ms), time.Second)...)
	}
	far := machine{link: wan}

	checkRules(t, []rule{
		{"several have the links measured again, but rarely", func() any {
			return running(2, 2, machine{}, machine{}).stepsWith(remeasures, times(200, time.Second)...)
		}, []int{2, 130}},
		{"so does a change of their time", func() any {
			allReduces := slices.Concat(times(10, time.Second), times(10, 3*time.Second), times(10, time.Second))
			return running(2, 2, machine{}, machine{}).stepsWith(remeasures, allReduces...)
		}, []int{2, 12, 21}},
		{"one suffices on a WAN", func() any { return spike(running(2, 2, far, far), 20) }, []int{20}},
		{"but not on a LAN", func() any {
			return running(2, 2, machine{}, machine{}).stepsWith(remeasures, append(times(19, ms), time.Second)...)
		}, noSteps},
		{"nor at the start of a group", func() any { return spike(running(2, 2, far, far), 2) }, noSteps},
		{"nor with a large state", func() any {
			c := running(2, 2, far, far)
			c.cfg.StateSize = 1 << 20
			return spike(c, 20)
		}, noSteps},

		{"one sample that confirms them changes the group at once", func() any {
			c, _ := congested(4)
			c.connect("abc", "abc", 2, lan)
			c.connect("d", "a", 1, distant)
			return c.regrouped()
		}, "abc"},
		{"the member with the slow link may wait least in them", func() any {
			c, _ := congested(4)
			c.RecordStep(1200, Timing{Step: 5300 * ms, Compute: 300 * ms, AllReduce: 10 * ms})
			c.connect("abc", "abc", 2, lan)
			c.connect("d", "a", 2, narrow)
			return c.regrouped()
		}, "abc"},
		{"an overdue measurement explains them", func() any {
			c, workers := congested(2)
			workers.MeasureLinks(c.in.Now, c.in.Available, c.in.Available)
			c.step(time.Second)
			return c.regrouped()
		}, "a"},
		{"it does so while a second one is in progress", func() any {
			c, workers := congested(4)
			c.connect("abc", "abc", 2, lan)
			workers.MeasureLinks(c.in.Now, c.in.Available[3:], c.in.Available)
			c.step(time.Second)
			workers.MeasureLinks(c.in.Now, c.in.Available[3:], c.in.Available)
			return c.regrouped()
		}, "abc"},

		{"if good links do not explain them, one site remains", func() any { return twoSites(2).regrouped() }, "abc"},
		{"that needs two samples of each link to the site", func() any { return twoSites(1).regrouped() }, ""},
		{"links are measured to the member whose worst link is best", func() any {
			c, _ := congested(4)
			c.connect("abcd", "bc", 2, lan)
			c.connect("a", "d", 2, distant)
			return names(c.Review(c.in).Measure.Links[1].To)
		}, "b"},
	})
}

func TestRulesForUnusedWorkers(t *testing.T) {
	idleChecks := func(slowdown time.Duration) []int {
		c := running(2, 2, machine{}, machine{slowdown: slowdown})
		c.in.MinWorkers = 2
		c.makeIdle('b')
		return c.stepsWith(wakes, times(210, ms)...)
	}
	canEvaluate := func(spare machine, hasState bool, left time.Duration) bool {
		c := running(2, 2, machine{}, machine{}, spare)
		return c.CanEvaluate(c.worker('c'), hasState, left)
	}

	checkRules(t, []rule{
		{"an idle member gets work", func() any { return idleChecks(2) }, []int{102, 204}},
		{"less often if steps would wait for it", func() any { return idleChecks(10) }, []int{170}},
		{"a removed worker has fewer trials", func() any {
			return demoted(2, machine{}).stepsWith(tries, times(30, ms)...)
		}, []int{1, 5, 21}},
		{"a late spare has one at once", func() any {
			c := running(2, 2, make([]machine, 3)...)
			c.stepsWith(tries, times(10, ms)...)
			c.RecordLate(c.worker('c'))
			return c.stepsWith(tries, ms)
		}, []int{1}},
		{"trials need a step in flight", func() any {
			c := running(2, 2, make([]machine, 3)...)
			c.in.InFlight = 0
			return c.stepsWith(tries, ms)
		}, noSteps},
		{"and a group that continues", func() any {
			return running(3, 2, make([]machine, 3)...).stepsWith(tries, ms)
		}, noSteps},

		{"a nearby spare evaluates", func() any { return canEvaluate(machine{link: wan}, false, 0) }, true},
		{"a slow one does not", func() any { return canEvaluate(machine{slowdown: 3}, true, time.Hour) }, false},
		{"nor an unmeasured one", func() any { return canEvaluate(machine{unmeasured: true}, false, 0) }, false},
		{"nor a distant one", func() any { return canEvaluate(machine{link: distant}, false, time.Second) }, false},
		{"unless it has time", func() any { return canEvaluate(machine{link: distant}, false, time.Minute) }, true},
		{"or the state", func() any { return canEvaluate(machine{link: distant}, true, time.Second) }, true},
	})
}
