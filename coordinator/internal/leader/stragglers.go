package leader

import (
	"fmt"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// measureSpeed takes a worker'w word for how fast it has computed a step, as far as the leader'w
// clock bears it out. Otherwise a worker that claims to be slow could stay away for as long as it
// likes, and one that claims to be fast would get everybody'w work.
func (g *generation) measureSpeed(w *tracker.Worker, reports *stepReports, rank int, r *coordpb.Report) {
	cost, took := reports.workload(rank).Clamp(r.GradientCost, r.GradientNs)
	seen := reports.computedAt[rank].Sub(g.computingSince(reports, rank))
	if seen > took+max(took, stragglerGrace) && reports.cost[rank] > 0 {
		w.Measure(int64(reports.cost[rank]), seen)
		w.Provisional = true // it may have ended a call of the generation before, which it does not count
	} else if cost > 0 {
		w.Measure(cost, took)
	}
}

func (r *stepReports) workload(rank int) tracker.Workload {
	load := tracker.Workload{Sent: r.sent}
	for _, i := range r.assigned[rank] {
		load.Costs = append(load.Costs, r.costs[i])
	}
	return load
}

// speeds are the ranks' speeds; those not measured yet get the mean of the others.
func (g *generation) speeds() []float64 {
	list := make([]float64, len(g.ranks))
	var known, sum float64
	for _, w := range g.ranks {
		if w.Speed > 0 {
			known++
			sum += w.Speed
		}
	}
	for r, w := range g.ranks {
		switch {
		case w.Speed > 0:
			list[r] = w.Speed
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
	for _, w := range g.ranks {
		if w.Speed > 0 {
			return true
		}
	}
	return false
}

// checkStragglers ends a generation in which all wait for ranks that take far longer than they
// should. The others go on at once with what they have computed, and share what is missing; the
// stragglers come back when they answer.
//
// A new generation without them is the one exact way there is: the ring is fixed, so a rank that
// does not take part stops the step whoever computes its share, and the sums are the same integers
// however they are assigned.
func (g *generation) checkStragglers(now time.Time) {
	if len(g.ranks) < 2 || len(g.steps) == 0 {
		return
	}
	step, reports := g.oldestStep()
	late, waiting, busy := g.lateRanks(step, reports, now)
	if busy || len(late) == 0 || waiting == 0 {
		return
	}
	if waiting+g.spareWorkers() < g.cfg.MinNodes && !reports.isReportLate(now) {
		return // without the stragglers nothing goes on, and they may still be computing
	}
	var reason error
	for r, w := range g.ranks {
		if late[r] == nil {
			continue
		}
		if reason == nil {
			reason = fmt.Errorf("%s is late: %w", w, late[r])
		}
		g.suspend(w, reports, r, now, late[r])
	}
	g.run.endGeneration(reason)
	g.run.regroupNow()
}

// spareWorkers is how many workers could take part and are not in the generation.
func (g *generation) spareWorkers() (n int) {
	for _, w := range g.run.available() {
		if g.rank(w) < 0 {
			n++
		}
	}
	return n
}

// lateRanks are the ranks that keep the others waiting in a step, and reason each is late. waiting
// counts the ranks that have done their part. busy reports that a rank still computes, and may.
func (g *generation) lateRanks(step ids.Step, reports *stepReports, now time.Time) (
	late map[int]error, waiting int, busy bool) {
	speeds := g.speeds()
	silence := time.Duration(silentBeats * float64(g.cfg.HeartbeatInterval()))
	late = map[int]error{}
	for r, w := range g.ranks {
		took := now.Sub(g.computingSince(reports, r))
		unheard := now.Sub(w.LastHeard())
		allowed, expected := g.computeTimeout(w, reports, r, speeds[r])
		hung := fmt.Errorf("not heard for %v while the others wait", unheard.Round(time.Millisecond))
		switch {
		case reports.reports[r] != nil:
			waiting++
		case reports.computed[r] && unheard > silence && now.Sub(reports.waitingSince) > stragglerGrace:
			late[r] = hung
		case reports.computed[r] && reports.isReportLate(now) && took > reportGrace && !reports.mayWait(r, now):
			late[r] = fmt.Errorf("no report of step %d, %v after another worker's",
				step, now.Sub(reports.firstReport).Round(time.Millisecond))
		case reports.computed[r]:
			waiting++
		case took > allowed:
			late[r] = fmt.Errorf("%d of %d micro-batches of step %d after %v, want all within %v",
				reports.done[r], len(reports.assigned[r]), step,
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
// starved of the leader'w attention nor busy with moving a large state.
func (g *generation) computingSince(reports *stepReports, rank int) time.Time {
	return latest(reports.sent, g.free[rank], g.pausedAt, g.blobs.LastTransfer(g.ranks[rank].ID))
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

// computeTimeout is how long a rank may compute its part of a step, and how long that should take.
func (g *generation) computeTimeout(w *tracker.Worker, reports *stepReports, rank int, speed float64) (
	allowed, expected time.Duration) {
	expected = time.Duration(float64(time.Second) * float64(reports.cost[rank]) / speed)
	factor := time.Duration(stragglerFactor)
	if w.Speed == 0 {
		factor = unmeasuredFactor
		if !g.anyMeasured() {
			expected = max(0, reports.waitingSince.Sub(reports.sent)) // what the others took, if they wait
		}
	}
	return stragglerGrace + factor*expected, expected
}

// suspend takes a straggler out until it answers.
func (g *generation) suspend(w *tracker.Worker, reports *stepReports, rank int, now time.Time, reason error) {
	w.Suspend(reports.workload(rank))
	if list := reports.assigned[rank]; len(list) > 0 {
		// It reports a micro-batch when it has computed it and perhaps a few more with it. One more
		// than it has reported is a guess that its next measurement replaces.
		var cost int
		for _, i := range list[:min(reports.done[rank]+1, len(list))] {
			cost += reports.costs[i]
		}
		w.Cap(float64(cost) / now.Sub(reports.sent).Seconds())
	}
	g.logger.Warn("worker stands down", "worker", w.ID, "host", w.Host, "reason", reason)
	g.run.emit("suspended", w, reason.Error())
	w.Send(suspendMessage(g.number))
}

// updateWorkerStats counts the steps that each rank has done in time, and those that it had no work in.
func (g *generation) updateWorkerStats(reports *stepReports) {
	g.madeProgress = true
	var first time.Time // that a rank had computed its part
	for r, at := range reports.computedAt {
		if len(reports.assigned[r]) > 0 && (first.IsZero() || at.Before(first)) {
			first = at
		}
	}
	for r, w := range g.ranks {
		if len(reports.assigned[r]) > 0 {
			w.RecordLag(reports.computedAt[r].Sub(first))
		}
		w.ScheduleMeasurement(reports.reports[r].GradientCost != 0, len(reports.shard[r]) > 0)
	}
	g.workers.RecordStep(g.ranks)
}

// ranksToMeasure are the ranks whose speed is to be measured again.
func (g *generation) ranksToMeasure() map[int]bool {
	list := map[int]bool{}
	for r, w := range g.ranks {
		if w.MeasurementDue() {
			list[r] = true
		}
	}
	return list
}
