package leader

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/steptime"
)

// A spare is an available worker outside the generation. No step waits for it. The leader measures
// its link against the members, and its speed with trials: micro-batches whose result is discarded.

const (
	// The interval between a spare's trials, in steps, grows by trialGrowth up to maxTrialInterval.
	trialGrowth, maxTrialInterval = 4, 1024
	// linkRefreshInterval is the time between measurements of spares' links, which take turns.
	linkRefreshInterval = 30 * time.Second
	// quickTransfer is a transfer time that is never a reason to leave a spare unused.
	quickTransfer = 200 * time.Millisecond
	// maxEvalSlowdown is how many times slower than the members a spare may be and still evaluate.
	maxEvalSlowdown = 2
)

// spare is what the leader knows about a worker while it is outside the generation.
type spare struct {
	demoted       bool              // A review has removed it from a group.
	trial         *tracker.Workload // The trial in progress, if any.
	trialAt       int               // The value of timing.steps at which the next trial is due.
	trialInterval int
	loaded        stateID        // The state that it was last sent.
	failedIn      ids.Generation // The last generation in which it reported a failure.
}

// stateID identifies a trainer state that was sent to a spare.
type stateID struct {
	generation ids.Generation
	step       ids.Step
}

func (jr *jobRun) spareOf(w *tracker.Worker) *spare {
	if jr.spares[w] == nil {
		jr.spares[w] = &spare{trialInterval: 1}
	}
	return jr.spares[w]
}

// spareWorkers returns the available workers outside the generation.
func (g *generation) spareWorkers() []*tracker.Worker { return without(g.run.available(), g.peers) }

// recordMembers records the members of a new generation, and the former ones that are now spares.
func (jr *jobRun) recordMembers(g *generation) {
	former := tracker.PeersOf(jr.selection.members)
	for _, w := range g.spareWorkers() {
		if former[w] {
			w.ForgetPeakSpeed()
			jr.spares[w] = &spare{demoted: true, trialAt: jr.timing.steps + trialGrowth, trialInterval: trialGrowth}
			jr.logger.Info("worker is now a spare", "worker", w.ID, "host", w.Host, "reason", g.whySpare(w))
		}
	}

	for _, w := range g.ranks {
		delete(jr.spares, w)
	}
	jr.selection.members = g.ranks
}

// tendSpares starts the measurements that are due, and admits the spares that help.
func (jr *jobRun) tendSpares() {
	g := jr.gen
	if g == nil {
		return
	}

	now := time.Now()
	spares := g.spareWorkers()
	if len(spares) > 0 && now.Sub(g.refreshedAt) >= linkRefreshInterval {
		g.refreshedAt = now
		g.refreshes++
		spares[g.refreshes%len(spares)].RefreshLink()
	}
	jr.workers.MeasureLinks(now, g.ranks, g.ranks)
	if g.anchor != nil {
		jr.workers.MeasureLinks(now, g.ranks, []*tracker.Worker{g.anchor})
	}
	jr.workers.MeasureLinks(now, spares, g.ranks)

	g.review(false)
	for _, w := range spares {
		if g.isTrialDue(w) {
			g.startTrial(w)
		}
	}
}

func (g *generation) isTrialDue(w *tracker.Worker) bool {
	jr := g.run
	s := jr.spareOf(w)
	training := g.completed != 0 && len(g.steps) > 0 && !g.regroup
	if s.trial != nil || jr.timing.steps < s.trialAt || !training {
		return false
	}
	link, measured := w.Link(g.peers)
	linkUsable := measured && !w.LinkPending(g.peers) && !g.isTooSlow(link)
	return linkUsable && jr.plans[g.committedStep()+1] != nil
}

// isTooSlow reports whether an all-reduce over link alone would take longer than a step does now.
// Such a worker cannot help at any speed, so it is not worth sending it the state.
func (g *generation) isTooSlow(link steptime.Link) bool {
	allReduce := g.run.pairTime(link)
	return allReduce > quickTransfer && allReduce.Seconds() > g.run.timing.step
}

// startTrial gives a spare a member's share of the step after the committed one. Speeds are
// comparable only for similar amounts of work.
func (g *generation) startTrial(w *tracker.Worker) {
	t := g.committedStep() + 1
	plan := g.run.plans[t]
	share := (len(plan.Micro) + len(g.ranks) - 1) / len(g.ranks)

	g.loadState(w)
	g.run.spareOf(w).trial = &tracker.Workload{Sent: time.Now(), Costs: plan.Costs[:share]}
	message := &coordpb.Plan{
		Generation:   uint64(g.number),
		Step:         int64(t),
		Kind:         g.run.job.Spec.StepKind(t),
		MicroBatches: int32(len(plan.Micro)),
		Shard:        plan.Micro[:share],
		Trial:        true,
	}
	for _, part := range planMessages(message, plan.Tokens) {
		w.Send(part)
	}
}

// loadState sends a spare the state from which a generation would start, unless it has it.
func (g *generation) loadState(w *tracker.Worker) {
	step, state, blob := g.run.workerState()
	s := g.run.spareOf(w)
	id := stateID{g.number, step}
	if s.loaded == id {
		return
	}

	s.loaded = id
	s.trial = nil // The new state cancels it.
	m := g.startMessage(step, state, blob)
	m.Spare = true
	w.Send(startGenerationMessage(m))
}

// endTrial records the result of a spare's trial, which is empty if it has failed. Trials outlast
// generations.
func (jr *jobRun) endTrial(w *tracker.Worker, r *coordpb.Report) {
	s := jr.spares[w]
	if s == nil || s.trial == nil {
		return
	}

	if cost, took := s.trial.Clamp(r.GradientCost, r.GradientNs); cost > 0 {
		w.Measure(cost, took)
	}
	s.trial = nil
	s.trialAt = jr.timing.steps + s.trialInterval
	s.trialInterval = min(trialGrowth*s.trialInterval, maxTrialInterval)
	jr.tendSpares()
}

// onSpareFailure takes back the work of a spare, if w is one and the failure concerns that work. It
// reports whether it did. Training is not affected.
func (jr *jobRun) onSpareFailure(w *tracker.Worker, f *coordpb.Failure) bool {
	s := jr.spares[w]
	if s == nil || s.loaded.generation == 0 || uint64(s.loaded.generation) != f.Generation {
		return false
	}

	jr.logger.Warn("spare failed", "worker", w.ID, "host", w.Host, "reason", f.Error)
	s.failedIn = s.loaded.generation
	s.loaded = stateID{}
	if jr.eval != nil {
		jr.eval.release(w)
	}
	jr.endTrial(w, &coordpb.Report{})
	return true
}

// canEvaluate reports whether a spare would shorten an evaluation that has the given time left.
func (g *generation) canEvaluate(w *tracker.Worker, step ids.Step, medianSpeed float64, left time.Duration) bool {
	s := g.run.spareOf(w)
	slow := w.Speed > 0 && w.PeakSpeed()*maxEvalSlowdown < medianSpeed
	if slow || s.trial != nil || s.failedIn == g.number {
		return false
	}

	link, measured := w.Link(g.peers)
	download := link.RoundTrip + steptime.TransferTime(float64(g.run.job.Spec.StateSize()), link.Down)
	hasState := s.loaded == stateID{g.number, step}
	downloadsInTime := measured && download <= max(quickTransfer, left/2)
	return hasState || downloadsInTime
}

// whySpare explains why an available worker is outside the generation.
func (g *generation) whySpare(w *tracker.Worker) string {
	jr := g.run
	if next := jr.selection.next; next != nil && slices.Contains(next.members, w) {
		return "it joins after the next commit"
	}

	link, measured := w.Link(g.peers)
	if !measured {
		return "its link is being measured"
	}

	job := jr.stepJob()
	workers := jr.describeWorkers(append([]*tracker.Worker{w}, g.ranks...), g.peers)
	current := steptime.Predict(job, workers[1:], steptime.Direct)
	joined := steptime.Predict(job, workers, steptime.Direct)
	medianSpeed := usualSpeedOf(g.ranks).peak

	var defects []string
	if w.Speed > 0 && w.PeakSpeed()*sameSpeed*sameSpeed < medianSpeed {
		defects = append(defects, fmt.Sprintf("it computes %.1f times slower than the group",
			medianSpeed/w.PeakSpeed()))
	}
	if steptime.IsFaster(joined, current) {
		defects = append(defects, fmt.Sprintf("its link (%v) would add %v to the all-reduce",
			link, roundTime(joined.AllReduce-current.AllReduce)))
	}

	switch {
	case len(defects) > 0:
		return strings.Join(defects, ", and ")
	case len(g.ranks) >= job.MicroBatches:
		return fmt.Sprintf("every micro-batch has a worker (%d per step)", jr.microBatches())
	case w.Speed == 0:
		return "its speed is being measured"
	}
	return "it would not shorten the step enough to justify a new group"
}
