package leader

import (
	"fmt"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/steptime"
)

// measureSpeed updates a worker's speed from its report, cross-checked against the leader's clock.
// Otherwise a worker could extend its deadlines by claiming to be slow, or attract all work by
// claiming to be fast.
func (g *generation) measureSpeed(w *tracker.Worker, reports *stepReports, rank int, r *coordpb.Report) {
	cost, took := reports.workload(rank).Clamp(r.GradientCost, r.GradientNs)
	observed := reports.computedAt[rank].Sub(g.computingSince(reports, rank))
	if observed > took+max(took, stragglerGrace) && reports.cost[rank] > 0 {
		w.Measure(int64(reports.cost[rank]), observed)
		w.Provisional = true // The time may include work left over from the previous generation.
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

// speeds returns each rank's speed, using the mean for ranks that have not been measured.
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

// checkStragglers suspends overdue ranks once all others are waiting for them or spares can replace
// them, and ends the generation. The next generation reuses cached contributions and divides the
// missing ones.
//
// Reassigning work within the generation would not help, because every member of a group must take
// part in the all-reduce. Sums are exact, so the result does not change.
func (g *generation) checkStragglers(now time.Time) {
	if len(g.steps) == 0 {
		return
	}

	step, reports := g.oldestStep()
	late, waiting, busy := g.lateRanks(step, reports, now)
	if busy || len(late) == 0 {
		return
	}

	spares := len(g.spareWorkers())
	if waiting == 0 && (spares < len(late) || !g.anyMeasured()) {
		return // No other workers would do better.
	}
	if waiting+spares < g.cfg.MinNodes && !reports.isReportLate(now) {
		return // Too few workers would remain, so keep waiting.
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

// lateRanks returns the overdue ranks with a reason for each, and the number of ranks waiting for
// them. busy reports that some rank is still computing within its deadline.
func (g *generation) lateRanks(step ids.Step, reports *stepReports, now time.Time) (
	late map[int]error, waiting int, busy bool) {
	speeds := g.speeds()
	silence := time.Duration(silentBeats * float64(g.cfg.HeartbeatInterval()))
	late = map[int]error{}

	for r, w := range g.ranks {
		took := now.Sub(g.computingSince(reports, r))
		unheard := now.Sub(w.LastHeard())
		allowed, expected := g.computeTimeout(w, reports, r, speeds[r])
		hung := fmt.Errorf("no heartbeat for %v", unheard.Round(time.Millisecond))
		switch {
		case reports.reports[r] != nil:
			waiting++
		case reports.computed[r] && unheard > silence && now.Sub(reports.waitingSince) > stragglerGrace:
			late[r] = hung
		case reports.computed[r] && reports.isReportLate(now) && took > reportGrace && !reports.mayWait(r, now):
			late[r] = fmt.Errorf("report of step %d is missing %v after the first one",
				step, now.Sub(reports.firstReport).Round(time.Millisecond))
		case reports.computed[r]:
			waiting++
		case took > allowed:
			late[r] = fmt.Errorf("computed %d of %d micro-batches of step %d in %v, expected all within %v",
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

// computingSince returns when a rank could start a step, excluding leader pauses and transfers.
func (g *generation) computingSince(reports *stepReports, rank int) time.Time {
	return latest(reports.sent, g.free[rank], g.pausedAt, g.lastTransfer(reports, rank))
}

// lastTransfer returns when a state, a blob or a plan was last in transit to or from a rank.
func (g *generation) lastTransfer(reports *stepReports, rank int) time.Time {
	w := g.ranks[rank]
	return latest(g.blobs.LastTransfer(w.Identity()), g.limitTransfer(reports, w.LastTransfer()))
}

// limitTransfer caps the time of a transfer at when the data of a step would have arrived over the
// slowest supported link, so that a worker cannot delay the step indefinitely.
func (g *generation) limitTransfer(reports *stepReports, at time.Time) time.Time {
	const bytesPerToken = 4
	bytes := g.run.job.Spec.StateSize() + bytesPerToken*reports.tokens
	start := latest(reports.sent, reports.waitingSince, g.run.lastStep)
	limit := start.Add(steptime.TransferTime(float64(bytes), minTransferRate))
	if at.After(limit) {
		return limit
	}
	return at
}

func latest(list ...time.Time) time.Time { return slices.MaxFunc(list, time.Time.Compare) }

// isReportLate reports whether the missing reports trail the first one by far more than the
// all-reduce took.
func (r *stepReports) isReportLate(now time.Time) bool {
	if r.count == 0 {
		return false
	}
	took := max(0, r.firstReport.Sub(r.waitingSince))
	return now.Sub(r.firstReport) > reportGrace+stragglerFactor*took
}

// computeTimeout returns the allowed and the expected time for a rank's share of a step.
func (g *generation) computeTimeout(w *tracker.Worker, reports *stepReports, rank int, speed float64) (
	allowed, expected time.Duration) {
	expected = time.Duration(float64(time.Second) * float64(reports.cost[rank]) / speed)
	factor := time.Duration(stragglerFactor)
	if w.Speed == 0 {
		factor = unmeasuredFactor
		if !g.anyMeasured() {
			expected = max(0, reports.waitingSince.Sub(reports.sent)) // Use the time that the other ranks took.
		}
	}
	return stragglerGrace + factor*expected, expected
}

// suspend removes a straggler from the generation until it responds.
func (g *generation) suspend(w *tracker.Worker, reports *stepReports, rank int, now time.Time, reason error) {
	w.Suspend(reports.workload(rank))
	if assigned := reports.assigned[rank]; len(assigned) > 0 {
		// Progress reports lag, so assume that one more micro-batch is done than was reported.
		done := min(reports.done[rank]+1, len(assigned))
		var cost int
		for _, i := range assigned[:done] {
			cost += reports.costs[i]
		}
		w.Cap(float64(cost) / now.Sub(reports.sent).Seconds())
	}

	g.logger.Warn("straggler suspended", "worker", w.ID, "host", w.Host, "reason", reason)
	g.run.emit("suspended", w, reason.Error())
	w.Send(suspendMessage(g.number))
}

// updateWorkerStats passes the results of a completed step to the tracker.
func (g *generation) updateWorkerStats(reports *stepReports) {
	g.madeProgress = true
	var first time.Time // When the fastest rank finished computing.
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

func (g *generation) ranksToMeasure() map[int]bool {
	list := map[int]bool{}
	for r, w := range g.ranks {
		if w.MeasurementDue() {
			list[r] = true
		}
	}
	return list
}
