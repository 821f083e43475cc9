package selection

import (
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/internal/steptime"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// This file decides what spares do. Their links are measured against the members, and their speeds
// with trials: micro-batches whose result is discarded. No step waits for either.

const (
	// The interval between a spare's trials, in steps, grows by trialGrowth up to maxTrialInterval.
	trialGrowth, maxTrialInterval = 4, 1024
	// recheckInterval is how often the measurements that keep a spare out of the group are repeated.
	recheckInterval = 10 * time.Second
	// Measurements that can delay a step are repeated at most in every rareRechecks-th recheck.
	rareRechecks = 3
	// idleShare is the fraction of the time that steps may wait for the recheck of an idle member.
	idleShare = 0.05
	// quickTransfer is a transfer time that is never a reason to leave a spare unused.
	quickTransfer = 200 * time.Millisecond
	// maxEvalSlowdown is how many times slower than the members a spare may be and still evaluate.
	maxEvalSlowdown = 2
)

// Measurements lists what to measure next, in the order of its fields.
type Measurements struct {
	Stale   []*tracker.Worker // The links of these workers must be discarded.
	Refresh []*tracker.Worker // These workers need one more sample of their link.
	Links   []Links           // The missing samples must be taken.
	Idle    []*tracker.Worker // These members need work to measure their speed.
	Trials  []*tracker.Worker // These spares need a trial, unless one is in progress.
}

// Links names the links of some workers to a group.
type Links struct{ Of, To []*tracker.Worker }

// spare is the history of a worker while it is outside the group.
type spare struct {
	demoted       bool // A review has removed it from a group.
	wasSlow       bool // It was clearly slower than the members then.
	trialAt       int  // The value of jobTiming.steps at which the next trial is due.
	trialInterval int
}

func (s *Selector) spareOf(w *tracker.Worker) *spare {
	if s.spares[w] == nil {
		s.spares[w] = &spare{trialInterval: 1}
	}
	return s.spares[w]
}

func (s *Selector) addDueMeasurements(in Input, m *Measurements) {
	g := &s.current
	spares := g.peers.Others(in.Available)
	if g.steps > 0 && in.Now.Sub(s.recheckedAt) >= recheckInterval {
		s.recheckedAt = in.Now
		s.recheck(spares, m)
	}

	m.Links = append(m.Links, Links{Of: g.Members, To: g.Members})
	if g.anchor != nil {
		m.Links = append(m.Links, Links{Of: g.Members, To: []*tracker.Worker{g.anchor}})
	}
	m.Links = append(m.Links, Links{Of: spares, To: g.Members})

	training := g.steps > 0 && in.InFlight > 0 && g.ending == ""
	for _, w := range spares {
		if training && s.timing.steps >= s.spareOf(w).trialAt && s.isLinkUsable(w) {
			m.Trials = append(m.Trials, w)
		}
	}
}

// recheck repeats the measurements because of which workers are unused, so that they return soon
// after congestion or a slowdown has ended.
func (s *Selector) recheck(spares []*tracker.Worker, m *Measurements) {
	g := &s.current
	s.rechecks++
	for i, w := range spares {
		// A link that is slower than the group's takes little of a member's bandwidth to measure. The
		// other spares take turns.
		link, _ := w.Link(g.peers)
		alike := slices.Repeat([]steptime.Worker{{Link: link}}, max(2, len(g.Members)))
		added := steptime.AllReduceTime(s.cfg.GradientSize, alike, g.Algorithm) - slices.Min(g.reduces)
		slowLink := added > max(s.timing.Step/50, slices.Min(g.reduces)/4)
		hasTurn := s.rechecks%(rareRechecks*len(spares)) == rareRechecks*i
		if slowLink || hasTurn {
			m.Refresh = append(m.Refresh, w)
		}

		if s.slowdown(w) > sameSpeed {
			s.spareOf(w).trialAt = 0
		}
	}

	// A member is idle for long only if the group may not be smaller.
	for i, described := range s.describe(g.Members, g.peers) {
		delay := described.MicroBatch - s.timing.Compute
		period := max(rareRechecks, int(delay.Seconds()/idleShare/recheckInterval.Seconds()))
		if g.Members[i].IsIdle() && s.rechecks%period == 0 {
			m.Idle = append(m.Idle, g.Members[i])
		}
	}
}

// isLinkUsable reports whether a spare's link is measured, and an all-reduce over it would take no
// longer than a step does now. Otherwise the spare cannot help at any speed, so it is not worth
// sending it the state.
func (s *Selector) isLinkUsable(w *tracker.Worker) bool {
	link, measured := w.Link(s.current.peers)
	return measured && !w.LinkPending(s.current.peers) && s.pairTime(link) <= max(quickTransfer, s.timing.Step)
}

// RecordTrial records that a spare's trial has ended or failed, and schedules the next.
func (s *Selector) RecordTrial(w *tracker.Worker) {
	history := s.spareOf(w)
	if history.wasSlow && s.slowdown(w) <= sameSpeed {
		history.demoted = false // It has recovered, and joins like a new worker.
	}
	history.trialAt = s.timing.steps + history.trialInterval
	history.trialInterval = min(trialGrowth*history.trialInterval, maxTrialInterval)
}

// RecordLate records that a worker was late with other work. If it is a spare, a trial is due.
func (s *Selector) RecordLate(w *tracker.Worker) {
	if history := s.spares[w]; history != nil {
		history.trialAt = 0
	}
}

// CanEvaluate reports whether a spare would shorten an evaluation that has the given time left.
// hasState means that it need not download the trainer state.
func (s *Selector) CanEvaluate(w *tracker.Worker, hasState bool, left time.Duration) bool {
	link, measured := w.Link(s.current.peers)
	download := link.RoundTrip + steptime.TransferTime(float64(s.cfg.StateSize), link.Down)
	downloadsInTime := measured && download <= max(quickTransfer, left/2)
	return (hasState || downloadsInTime) && s.slowdown(w) <= maxEvalSlowdown
}
