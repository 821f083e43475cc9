package coordinator

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
)

// How fast workers are, and what becomes of one that keeps the others waiting: a straggler.

const (
	// speedWeight is the weight of the newest measurement in a worker's moving average of its
	// speed.
	speedWeight = 0.3
	// speedJump is the factor by which two measurements in a row must differ from the average, to
	// the same side, for the average to jump.
	speedJump = 1.25
	// minSpeed stands in for the speed of a worker whose clock saw no time pass.
	minSpeed = 1e-3
)

// pace is what is known of a worker's speed.
type pace struct {
	speed        float64 // rows a second; 0 until measured
	last         float64 // the latest measurement
	provisional  bool    // speed comes from a step that was abandoned: the next measurement replaces it
	unmeasured   int     // steps since the last measurement
	measureAfter int     // how many such steps call for the next one
}

// measure takes in a measurement: the cost in rows, and how long it took.
func (p *pace) measure(cost int64, took time.Duration) {
	v := max(minSpeed, float64(cost)/max(took.Seconds(), 1e-9))
	before := p.last
	p.last = v
	rose := func(v float64) bool { return v > p.speed*speedJump }
	fell := func(v float64) bool { return v*speedJump < p.speed }
	switch {
	case p.speed == 0 || p.provisional:
		p.speed = v
	case rose(v) && rose(before) || fell(v) && fell(before):
		p.speed = (v + before) / 2
	default:
		p.speed += speedWeight * (v - p.speed)
	}
	p.provisional, p.unmeasured = false, 0
}

// measureSpeed takes a worker's word for how fast it has computed a step, as far as the leader's
// clock bears it out. Otherwise a worker that claims to be slow could stay away for as long as it
// likes, and one that claims to be fast would get everybody's work.
func (c *controller) measureSpeed(s *session, reports *stepReports, rank int, r *coordpb.Report) {
	cost, took := reports.plausible(rank, r.GradientCost, r.GradientNs)
	seen := reports.computedAt[rank].Sub(c.computingSince(reports, rank))
	if seen > took+max(took, stragglerGrace) && reports.cost[rank] > 0 {
		s.measure(int64(reports.cost[rank]), seen)
		s.provisional = true // it may have ended a call of the generation before, which it does not count
	} else if cost > 0 {
		s.measure(cost, took)
	}
}

// plausible bounds what a rank says that it has computed of its part, and in what time: whole
// micro-batches, since it was sent the plan.
func (r *stepReports) plausible(rank int, cost, ns int64) (int64, time.Duration) {
	if cost <= 0 || len(r.dealt[rank]) == 0 {
		return 0, 0
	}
	least, all := int64(math.MaxInt64), int64(0)
	for _, i := range r.dealt[rank] {
		least, all = min(least, int64(r.costs[i])), all+int64(r.costs[i])
	}
	return min(max(cost, least), all), min(max(time.Duration(ns), 0), time.Since(r.sent))
}

// attendance is how reliably a worker has taken part.
type attendance struct {
	standsDown bool         // taken out of its generation, and has not said that it has left it
	left       *stepReports // the step that it was taken out of, while it stands down
	leftRank   int          // its rank there
	restsUntil time.Time    // it stays out
	delays     int          // how often it was a straggler or broke a ring, until it is forgotten
	steady     int          // steps in time since then

	readyAt   time.Time       // when the worker was ready for the job
	done      int             // steps that it has done since then
	lag       time.Duration   // behind the first to compute its part of a step; a moving average
	quarrels  map[string]bool // ids of workers with which rings have failed, until it is forgotten
	probe     *probe          // others are asked whether they reach its ring address; else nil
	unreached string          // why they did not; "" if they do
}

// speeds are the ranks' speeds; those not measured yet get the mean of the others.
func (g *generation) speeds() []float64 {
	list := make([]float64, len(g.ranks))
	var known, sum float64
	for _, s := range g.ranks {
		if s.speed > 0 {
			known++
			sum += s.speed
		}
	}
	for r, s := range g.ranks {
		switch {
		case s.speed > 0:
			list[r] = s.speed
		case known > 0:
			list[r] = sum / known
		default:
			list[r] = 1
		}
	}
	return list
}

// anyMeasured reports whether the speed of any rank is known.
func (g *generation) anyMeasured() bool {
	for _, s := range g.ranks {
		if s.speed > 0 {
			return true
		}
	}
	return false
}

// oldestStep is the first step under way; nil if none is.
func (g *generation) oldestStep() (t ids.Step, reports *stepReports) {
	for u, r := range g.steps {
		if reports == nil || u < t {
			t, reports = u, r
		}
	}
	return t, reports
}

// relieveStragglers ends a generation in which all wait for ranks that take far longer than they
// should. The others go on at once with what they have computed, and share what is missing; the
// stragglers come back when they answer.
//
// A new generation without them is the one exact way there is: the ring is fixed, so a rank that
// does not take part stops the step whoever computes its share, and the sums are the same integers
// however they are dealt.
func (c *controller) relieveStragglers(now time.Time) {
	g := c.gen
	if g == nil || len(g.ranks) < 2 || len(g.steps) == 0 {
		return
	}
	step, reports := g.oldestStep()
	late, waiting, busy := c.lateRanks(step, reports, now)
	if busy || len(late) == 0 || waiting == 0 {
		return
	}
	if waiting+c.outside() < c.cfg.MinNodes && !reports.isReportLate(now) {
		return // without the stragglers nothing goes on, and they may still be computing
	}
	var why error
	for r, s := range g.ranks {
		if late[r] == nil {
			continue
		}
		if why == nil {
			why = fmt.Errorf("%s is late: %w", s, late[r])
		}
		c.standDown(s, reports, r, now, late[r])
	}
	c.endGeneration(why)
	c.regroupNow()
}

// outside is how many workers could take part and are not in the generation.
func (c *controller) outside() (n int) {
	for _, s := range c.available() {
		if c.gen.rank(s) < 0 {
			n++
		}
	}
	return n
}

// lateRanks are the ranks that keep the others waiting in a step, and why each is late. waiting
// counts the ranks that have done their part. busy reports that a rank still computes, and may.
func (c *controller) lateRanks(step ids.Step, reports *stepReports, now time.Time) (
	late map[int]error, waiting int, busy bool) {
	speeds := c.gen.speeds()
	silence := time.Duration(silentBeats * float64(c.cfg.heartbeatInterval()))
	late = map[int]error{}
	for r, s := range c.gen.ranks {
		took := now.Sub(c.computingSince(reports, r))
		unheard := now.Sub(s.lastHeard())
		allowed, expected := c.allowance(s, reports, r, speeds[r])
		hung := fmt.Errorf("not heard for %v while the others wait", unheard.Round(time.Millisecond))
		switch {
		case reports.reports[r] != nil:
			waiting++
		case reports.computed[r] && unheard > silence && now.Sub(reports.waitingSince) > stragglerGrace:
			late[r] = hung
		case reports.computed[r] && reports.isReportLate(now) && took > reportGrace && !reports.mayWait(s, r, now):
			late[r] = fmt.Errorf("no report of step %d, %v after another worker's",
				step, now.Sub(reports.firstReport).Round(time.Millisecond))
		case reports.computed[r]:
			waiting++
		case took > allowed:
			late[r] = fmt.Errorf("%d of %d micro-batches of step %d after %v, want all within %v",
				reports.done[r], len(reports.dealt[r]), step,
				took.Round(time.Millisecond), expected.Round(time.Millisecond))
		case unheard > silence && took > stragglerGrace:
			late[r] = hung
		default:
			return nil, 0, true
		}
	}
	return late, waiting, false
}

// computingSince is when a rank began with a step: when it had the plan, was free, and was neither
// starved of the leader's attention nor busy with moving a large state.
func (c *controller) computingSince(reports *stepReports, rank int) time.Time {
	return latest(reports.sent, c.gen.free[rank], c.stalled, c.blobs.LastTransfer(c.gen.ranks[rank].id))
}

// latest is the latest of some times.
func latest(list ...time.Time) time.Time { return slices.MaxFunc(list, time.Time.Compare) }

// isReportLate reports whether the others have reported the step for far longer than they took to
// sum and apply it: whoever has not then keeps its report back.
func (r *stepReports) isReportLate(now time.Time) bool {
	if r.count == 0 {
		return false
	}
	took := max(0, r.firstReport.Sub(r.waitingSince))
	return now.Sub(r.firstReport) > reportGrace+stragglerFactor*took
}

// allowance is how long a rank may compute its part of a step, and how long that should take.
func (c *controller) allowance(s *session, reports *stepReports, rank int, speed float64) (
	allowed, expected time.Duration) {
	expected = time.Duration(float64(time.Second) * float64(reports.cost[rank]) / speed)
	factor := time.Duration(stragglerFactor)
	if s.speed == 0 {
		factor = unmeasuredFactor
		if !c.gen.anyMeasured() {
			expected = max(0, reports.waitingSince.Sub(reports.sent)) // what the others took, if they wait
		}
	}
	return stragglerGrace + factor*expected, expected
}

// standDown takes a straggler out until it answers.
func (c *controller) standDown(s *session, reports *stepReports, rank int, now time.Time, why error) {
	s.standsDown, s.left, s.leftRank = true, reports, rank
	s.rest(true)
	if list := reports.dealt[rank]; len(list) > 0 {
		// It reports a micro-batch when it has computed it and perhaps a few more with it. One more
		// than it has reported is a guess that its next measurement replaces.
		var cost int
		for _, i := range list[:min(reports.done[rank]+1, len(list))] {
			cost += reports.costs[i]
		}
		if v := max(minSpeed, float64(cost)/now.Sub(reports.sent).Seconds()); s.speed == 0 || v < s.speed {
			s.speed, s.provisional = v, true
		}
	}
	c.logger.Warn("worker stands down", "worker", s.id, "host", s.host, "reason", why, "times", s.delays)
	c.note("suspended", s, why.Error())
	s.send(standDownMessage(c.gen.number))
}

// onStandby takes back a straggler that has answered.
func (c *controller) onStandby(s *session, m *coordpb.Suspended) {
	if !s.standsDown {
		return
	}
	s.standsDown, s.measureAfter = false, 1
	if cost, took := s.left.plausible(s.leftRank, m.GradientCost, m.GradientNs); cost > 0 && took > 0 {
		s.provisional = true
		s.measure(cost, took)
		s.provisional = true
	}
	s.left = nil
	c.logger.Info("worker is back", "worker", s.id, "host", s.host, "rests", s.remainingRest())
	c.note("resumed", s, "")
}

// noteComplete counts the steps that each rank has done in time, and those that it had no work in.
func (c *controller) noteComplete(reports *stepReports) {
	c.gen.worked = true
	var first time.Time // that a rank had computed its part
	for r, at := range reports.computedAt {
		if len(reports.dealt[r]) > 0 && (first.IsZero() || at.Before(first)) {
			first = at
		}
	}
	for r, s := range c.gen.ranks {
		if len(reports.dealt[r]) > 0 {
			s.lag += time.Duration(speedWeight * float64(reports.computedAt[r].Sub(first)-s.lag))
		}
		if s.steady++; s.steady >= steadySteps {
			s.delays, s.quarrels = 0, nil
		}
		if s.done++; s.done == steadySteps {
			delete(c.roster.early, s.machine())
		}
		if len(c.gen.ranks) > 1 {
			s.unreached = ""
		}
		if reports.reports[r].GradientCost == 0 {
			s.unmeasured++
		} else if len(reports.shard[r]) > 0 {
			s.measureAfter = firstMeasure
		} else {
			s.measureAfter = min(max(2*s.measureAfter, firstMeasure), maxMeasure)
		}
	}
}

// ranksToMeasure are the ranks whose speed is to be measured again.
func (c *controller) ranksToMeasure() map[int]bool {
	list := map[int]bool{}
	for r, s := range c.gen.ranks {
		if s.unmeasured >= max(s.measureAfter, 1) {
			list[r] = true
		}
	}
	return list
}

// onProgress notes what a rank has computed: it need not be computed again if the step is done
// again.
func (c *controller) onProgress(s *session, p *coordpb.Progress) {
	if !c.isCurrent(p.Generation) {
		return
	}
	rank, t := c.gen.rank(s), ids.Step(p.Step)
	if reports := c.gen.steps[t]; rank >= 0 && reports != nil {
		c.noteComputed(t, reports, rank, int(p.Done), int(p.InProgress))
	}
}

// holder is a worker that has a micro-batch's contribution, or computes it now.
type holder struct {
	id    string
	begun bool // it computes it
}

// noteComputed notes that a rank has computed the first done of its micro-batches of a step, and
// has begun with some after them.
func (c *controller) noteComputed(t ids.Step, reports *stepReports, rank, done, begun int) {
	list := reports.dealt[rank]
	done = min(max(done, reports.done[rank]), len(list))
	begun = min(max(begun, 0), len(list)-done)
	if c.holders[t] == nil {
		c.holders[t] = map[int]holder{}
	}
	for i, micro := range list[reports.done[rank] : done+begun] {
		h := holder{c.gen.ranks[rank].id, reports.done[rank]+i >= done}
		if other := c.holders[t][micro]; h.begun && other.id != "" && !other.begun {
			if _, there := c.roster.place(other.id); there {
				continue // it audits what another one has
			}
		}
		c.holders[t][micro] = h
	}
	reports.done[rank] = done
	if done == len(list) && !reports.computed[rank] {
		reports.computed[rank] = true
		reports.waitingSince = time.Now()
		reports.computedAt[rank] = reports.waitingSince
	}
}

// maxHeld bounds how much of what a worker says that it holds is read: a message has room for
// millions, and everybody waits meanwhile.
const maxHeld = 1 << 16

// noteHeld notes what a worker has computed for the leader before this one, or computes since then.
func (c *controller) noteHeld(s *session, list []*coordpb.CachedContribution) {
	// Workers are ahead of the log by the commit window, and by the steps up to the next commit.
	status := c.node.Status()
	last := status.Step + ids.Step(c.cfg.CommitWindow) + ids.Step(c.commitInterval())
	for _, h := range list[:min(len(list), maxHeld)] {
		t, micro := ids.Step(h.Step), int(h.MicroBatch)
		if t <= status.Step || t > min(last, status.TotalSteps) || micro < 0 || micro >= len(c.job.Plan(t).Micro) {
			continue
		}
		other := c.holders[t][micro]
		if _, there := c.roster.place(other.id); there && (h.InProgress || !other.begun) {
			continue
		}
		if c.holders[t] == nil {
			c.holders[t] = map[int]holder{}
		}
		c.holders[t][micro] = holder{s.id, h.InProgress}
	}
}

// heldContributions are the contributions to step t that ranks have from abandoned attempts, and
// those that they compute since then: by micro-batch, the rank.
func (c *controller) heldContributions(t ids.Step) (held, begun map[int]int) {
	if len(c.holders[t]) == 0 {
		return nil, nil
	}
	ranks := make(map[string]int, len(c.gen.ranks))
	for r, s := range c.gen.ranks {
		ranks[s.id] = r
	}
	held, begun = map[int]int{}, map[int]int{}
	for micro, h := range c.holders[t] {
		if r, ok := ranks[h.id]; ok && h.begun {
			begun[micro] = r
		} else if ok {
			held[micro] = r
		}
	}
	return held, begun
}
