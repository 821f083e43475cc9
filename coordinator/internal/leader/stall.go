package leader

import (
	"fmt"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// stall is the question to the members of a ring whom they wait for.
type stall struct {
	since   time.Time
	pending map[int]bool          // ranks that have not answered
	first   tracker.FailureReport // of those that answered, the one that waits the longest
	hops    int                   // that come before first in the all-reduce
}

// reduceTimeout is how long ranks may take from the end of computing a step to the first report: to
// sum and apply it. Large states take their time. A network that is slower gets more, as the step
// before took, and after each generation that has failed.
func (g *generation) reduceTimeout() time.Duration {
	size := time.Duration(float64(g.run.job.Spec.StateSize()) / minBandwidth * float64(time.Second))
	grace := min(reportGrace<<min(g.run.failedGenerations, 10), maxReduceTimeout)
	return max(grace, stragglerFactor*g.run.lastReduce) + size
}

// checkStall asks the members of a ring that has pausedAt whom they wait for, and then ends the
// generation because of the one that all others depend on.
func (g *generation) checkStall(now time.Time) {
	if len(g.ranks) < 2 || len(g.steps) == 0 {
		return
	}
	step, reports := g.oldestStep()
	if s := reports.stall; s != nil {
		over := now.Sub(s.since) > tracker.ProbeTimeout
		switch {
		case s.first.Reporter != nil && (len(s.pending) == 0 || over):
			g.run.failures = append(g.run.failures, s.first)
			g.run.endGeneration(fmt.Errorf("the sum of step %d does not come: %s waits for %s: %s",
				step, s.first.Reporter, s.first.Peer, s.first.Reason))
		case over && reports.count == 0:
			reports.stall = nil // they were between two waits: ask again
		}
		return
	}
	if slices.Contains(reports.computed, false) || reports.count > 0 && !reports.isReportLate(now) {
		return
	}
	since := latest(reports.waitingSince, g.pausedAt)
	for _, s := range g.ranks {
		since = latest(since, g.blobs.LastTransfer(s.ID))
	}
	if now.Sub(since) <= g.reduceTimeout() {
		return
	}
	reports.stall = &stall{since: now, pending: map[int]bool{}}
	for r, s := range g.ranks {
		if reports.reports[r] == nil {
			reports.stall.pending[r] = true
			s.Send(stallQueryMessage(g.number, step))
		}
	}
}

// mayWait reports whether a rank may still say that it waits for another one, and not keep its
// report back.
func (r *stepReports) mayWait(rank int, now time.Time) bool {
	return r.stall == nil || r.stall.pending[rank] && now.Sub(r.stall.since) <= tracker.ProbeTimeout
}

// onStallReport notes whom a member of a ring that has pausedAt waits for.
func (g *generation) onStallReport(w *tracker.Worker, m *coordpb.StallReport) {
	if g.rank(w) < 0 {
		return
	}
	reports := g.steps[ids.Step(m.Step)]
	if reports == nil || reports.stall == nil || !reports.stall.pending[g.rank(w)] {
		return
	}
	st := reports.stall
	delete(st.pending, g.rank(w))
	for _, o := range g.ranks {
		if o.ID == m.PeerId && o != w && (st.first.Reporter == nil || int(m.Hops) < st.hops) {
			st.first = tracker.FailureReport{Reporter: w, Peer: o, Reason: entry.TruncateReason(m.Text), Stalled: true}
			st.hops = int(m.Hops)
		}
	}
}
