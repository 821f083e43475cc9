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

// stall tracks the diagnosis of a hung all-reduce, in which the leader asks every rank which
// neighbor it is blocked on.
type stall struct {
	since   time.Time
	pending map[int]bool          // Ranks that have not responded.
	first   tracker.FailureReport // The report from the earliest point in the all-reduce.
	hops    int                   // The position of that point.
}

// reduceTimeout returns the time allowed for the all-reduce and the update. It grows with the state
// size, the previous step's duration and the number of generations that it has ended.
func (g *generation) reduceTimeout() time.Duration {
	transfer := time.Duration(float64(g.run.job.Spec.StateSize()) / minBandwidth * float64(time.Second))
	grace := min(reportGrace<<min(g.run.reduceTimeouts, 10), maxReduceTimeout)
	return max(grace, stragglerFactor*g.run.lastReduce) + transfer
}

// checkStall queries the ranks of a hung all-reduce, and then ends the generation and blames the
// link that blocks all the others.
func (g *generation) checkStall(now time.Time) {
	if len(g.ranks) < 2 || len(g.steps) == 0 {
		return
	}

	step, reports := g.oldestStep()
	if s := reports.stall; s != nil {
		expired := now.Sub(s.since) > tracker.ProbeTimeout
		switch {
		case s.first.Reporter != nil && (len(s.pending) == 0 || expired):
			g.run.failures = append(g.run.failures, s.first)
			g.run.endGeneration(fmt.Errorf("all-reduce of step %d stalled: %s waits for %s: %s",
				step, s.first.Reporter, s.first.Peer, s.first.Reason))
		case expired && reports.count == 0:
			reports.stall = nil // No rank was blocked when queried, so query again.
		}
		return
	}

	computing := slices.Contains(reports.computed, false)
	reporting := reports.count > 0 && !reports.isReportLate(now)
	if computing || reporting {
		return
	}

	since := latest(reports.waitingSince, reports.receivingAt, g.pausedAt)
	for rank := range g.ranks {
		since = latest(since, g.lastTransfer(reports, rank))
	}

	if now.Sub(since) <= g.reduceTimeout()+reports.kind.passTime() {
		return
	}

	g.timedOut = true
	reports.stall = &stall{since: now, pending: map[int]bool{}}
	for rank, w := range g.ranks {
		if reports.reports[rank] == nil {
			reports.stall.pending[rank] = true
			w.Send(stallQueryMessage(g.number, step))
		}
	}
}

// mayWait reports whether a rank can still explain its missing report by naming a blocking
// neighbor.
func (r *stepReports) mayWait(rank int, now time.Time) bool {
	return r.stall == nil || r.stall.pending[rank] && now.Sub(r.stall.since) <= tracker.ProbeTimeout
}

// onStallReport records which neighbor a rank is blocked on.
func (g *generation) onStallReport(w *tracker.Worker, m *coordpb.StallReport) {
	if g.rank(w) < 0 {
		return
	}

	reports := g.steps[ids.Step(m.Step)]
	if reports == nil || reports.stall == nil || !reports.stall.pending[g.rank(w)] {
		return
	}

	now := time.Now()
	receivingInTime := m.Receiving && g.limitTransfer(reports, now).Equal(now)
	if receivingInTime {
		// The all-reduce is slow, but it is not stalled.
		reports.receivingAt = now
		reports.stall = nil
		g.timedOut = false
		return
	}

	st := reports.stall
	delete(st.pending, g.rank(w))
	for _, o := range g.ranks {
		earliest := st.first.Reporter == nil || int(m.Hops) < st.hops
		if o.ID == m.PeerId && o != w && earliest {
			st.first = tracker.FailureReport{Reporter: w, Peer: o, Reason: entry.TruncateReason(m.Text), Stalled: true}
			st.hops = int(m.Hops)
		}
	}
}
