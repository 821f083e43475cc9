package coordinator

import (
	"fmt"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
)

// A ring stalls when all its members have computed a step, and some or all do not get its sum: one
// of them sends nothing, or is not heard. Who that is only the members can tell.

// stall is the question to the members of a ring whom they wait for.
type stall struct {
	since time.Time
	asked map[int]bool // ranks that have not answered
	first complaint    // of those that answered, the one that waits the longest
	hops  int          // that come before first in the all-reduce
}

// sumAllowance is how long ranks may take from the end of computing a step to the first report: to
// sum and apply it. Large states take their time. A network that is slower gets more, as the step
// before took, and after each generation that has failed.
func (c *controller) sumAllowance() time.Duration {
	size := time.Duration(float64(c.job.Spec.StateSize()) / leastBandwidth * float64(time.Second))
	grace := min(reportGrace<<min(c.barren, 10), maxRest)
	return max(grace, stragglerFactor*c.lastSum) + size
}

// relieveStall asks the members of a ring that has stalled whom they wait for, and then ends the
// generation because of the one that all others depend on.
func (c *controller) relieveStall(now time.Time) {
	g := c.gen
	if g == nil || len(g.ranks) < 2 || len(g.steps) == 0 {
		return
	}
	step, reports := g.oldestStep()
	if s := reports.stall; s != nil {
		over := now.Sub(s.since) > probeGrace
		switch {
		case s.first.by != nil && (len(s.asked) == 0 || over):
			c.complaints = append(c.complaints, s.first)
			c.endGeneration(fmt.Errorf("the sum of step %d does not come: %s waits for %s: %s",
				step, s.first.by, s.first.about, s.first.text))
		case over && reports.count == 0:
			reports.stall = nil // they were between two waits: ask again
		}
		return
	}
	if slices.Contains(reports.computed, false) || reports.count > 0 && !reports.isReportLate(now) {
		return
	}
	since := latest(reports.waitingSince, c.stalled)
	for _, s := range g.ranks {
		since = latest(since, c.blobs.LastTransfer(s.id))
	}
	if now.Sub(since) <= c.sumAllowance() {
		return
	}
	reports.stall = &stall{since: now, asked: map[int]bool{}}
	for r, s := range g.ranks {
		if reports.reports[r] == nil && s.stalls {
			reports.stall.asked[r] = true
			s.send(stalledMessage(g.number, step))
		}
	}
}

// mayWait reports whether a rank may still say that it waits for another one, and not keep its
// report back.
func (r *stepReports) mayWait(s *session, rank int, now time.Time) bool {
	if !s.stalls {
		return false
	}
	return r.stall == nil || r.stall.asked[rank] && now.Sub(r.stall.since) <= probeGrace
}

// onAwaited notes whom a member of a ring that has stalled waits for.
func (c *controller) onAwaited(s *session, m *coordpb.StallReport) {
	if !c.isCurrent(m.Generation) || c.gen.rank(s) < 0 {
		return
	}
	reports := c.gen.steps[ids.Step(m.Step)]
	if reports == nil || reports.stall == nil || !reports.stall.asked[c.gen.rank(s)] {
		return
	}
	st := reports.stall
	delete(st.asked, c.gen.rank(s))
	for _, o := range c.gen.ranks {
		if o.id == m.PeerId && o != s && (st.first.by == nil || int(m.Hops) < st.hops) {
			st.first = complaint{by: s, about: o, text: clipReason(m.Text), stall: true}
			st.hops = int(m.Hops)
		}
	}
}
