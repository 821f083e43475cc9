package leader

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/steptime"
)

// This file feeds measurements to package steptime, which chooses the members of a generation and
// their all-reduce algorithm. The other available workers are spares.

const (
	// A term's first generation waits for the links to be measured: up to firstLinkWait at the start
	// of a job, and up to failoverLinkWait otherwise.
	firstLinkWait, failoverLinkWait = 3 * time.Second, time.Second
	// assumedMicroBatch is the time per micro-batch before any has been measured. It is long, so that
	// only a very slow link excludes a worker.
	assumedMicroBatch = time.Second
	// assumedRoundTrip applies if a new leader has measured no link in time, which suggests a slow
	// network. On one, the ring would take several times as long as the direct algorithm.
	assumedRoundTrip = 40 * time.Millisecond
	// Speeds within the factor sameSpeed of the median count as the median, so that noise does not
	// change the group.
	sameSpeed = 1.25
	// remeasureSteps is the least number of steps between two measurements of a group's links.
	remeasureSteps = 128
	// An all-reduce contradicts the measured links if it takes more than allReduceSlack times the
	// prediction plus allReduceJitter.
	allReduceSlack, allReduceJitter = 2, 50 * time.Millisecond
)

// group is a choice of members and their algorithm.
type group struct {
	members []*tracker.Worker
	steptime.Estimate
}

func (g group) describe() string {
	if len(g.members) == 1 {
		return "a single worker"
	}
	return fmt.Sprintf("a group of %d with the %s all-reduce", len(g.members), g.Algorithm)
}

// selection is the state of the choice of members, which lasts for a job.
type selection struct {
	members    []*tracker.Worker   // The members of the latest generation.
	size       int                 // The intended size of the group; failures leave vacancies.
	next       *group              // The group that a review has chosen, until it is formed.
	linksBy    time.Time           // When the first generation stops waiting for measurements.
	hysteresis steptime.Hysteresis // Delays a change until its gain has lasted.
}

// awaitsLinks reports whether the first generation should wait for the workers to measure their
// links, which are the bandwidth and round trip to their peers. It also starts the measurements.
func (jr *jobRun) awaitsLinks(now time.Time, available []*tracker.Worker) bool {
	s := &jr.selection
	if s.members != nil {
		return false
	}

	if s.linksBy.IsZero() {
		s.linksBy = now.Add(firstLinkWait)
		if jr.started {
			s.linksBy = now.Add(failoverLinkWait)
		}
	}

	jr.workers.MeasureLinks(now, available, available)
	return now.Before(s.linksBy) && anyLinkPending(available)
}

func anyLinkPending(workers []*tracker.Worker) bool {
	peers := tracker.PeersOf(workers)
	return slices.ContainsFunc(workers, func(w *tracker.Worker) bool { return w.LinkPending(peers) })
}

// chooseGroup returns the group of the next generation. After a failure, it keeps the remaining
// members and adds the spares that help.
func (jr *jobRun) chooseGroup(available []*tracker.Worker) group {
	s := &jr.selection
	next := s.next
	s.next = nil
	isAvailable := tracker.PeersOf(available)
	if jr.needsAllWorkers() {
		workers := jr.describeWorkers(available, isAvailable)
		job := jr.stepJob()
		job.MicroBatches = 0 // The many all-reduces of a fit matter more than its computation.
		return group{available, steptime.ChooseAlgorithm(job, workers)}
	}

	kept := s.members
	if next != nil {
		kept = next.members
		s.size = len(kept)
	}
	kept = slices.DeleteFunc(slices.Clone(kept), func(w *tracker.Worker) bool { return !isAvailable[w] })
	if next != nil && len(kept) == len(next.members) {
		return *next
	}

	// Links are judged against the kept members. If too few workers have such measurements, every
	// available worker is a candidate, and is judged against all others.
	candidates := jr.candidates(kept, available)
	peers := tracker.PeersOf(kept)
	if len(kept) == 0 || len(candidates) < jr.minGroupSize() {
		candidates = slices.Concat(kept, without(available, peers))
		peers = isAvailable
	}

	workers := jr.describeWorkers(candidates, peers)
	for i := range kept {
		workers[i].Required = true
	}
	chosen := groupOf(candidates, steptime.Choose(jr.stepJob(), workers))
	s.size = max(s.size, len(chosen.members))
	return chosen
}

// groupOf returns the chosen candidates, sorted by ID.
func groupOf(candidates []*tracker.Worker, c steptime.Choice) group {
	chosen := group{Estimate: c.Estimate}
	for _, i := range c.Workers {
		chosen.members = append(chosen.members, candidates[i])
	}
	slices.SortFunc(chosen.members, func(a, b *tracker.Worker) int { return cmp.Compare(a.ID, b.ID) })
	return chosen
}

func without(workers []*tracker.Worker, excluded tracker.Peers) []*tracker.Worker {
	return slices.DeleteFunc(slices.Clone(workers), func(w *tracker.Worker) bool { return excluded[w] })
}

// needsAllWorkers reports whether the next step is a fit, which divides among any number of
// workers, or has a disagreement on which any worker may have to vote.
func (jr *jobRun) needsAllWorkers() bool {
	committed := jr.committedStep()
	isOpen := func(d *audit.Dispute) bool { return d.Step > committed }
	fitIsNext := jr.job.Spec.StepKind(committed+1) == coordpb.StepKind_STEP_KIND_FIT
	tied := jr.tie != nil && jr.tie.after == committed // The next step's reports had no majority.
	return fitIsNext || tied || slices.ContainsFunc(jr.disputes, isOpen)
}

// minGroupSize returns the size below which a group takes any worker. Audits and the comparison of
// sums need two.
func (jr *jobRun) minGroupSize() int {
	if jr.cfg.Audit > 0 || jr.verification.always {
		return max(jr.cfg.MinNodes, 2)
	}
	return jr.cfg.MinNodes
}

// candidates returns members, followed by the other available workers that have been measured. To
// fill a vacancy, or before the first step, a worker needs no trial of its speed.
func (jr *jobRun) candidates(members, available []*tracker.Worker) []*tracker.Worker {
	peers := tracker.PeersOf(members)
	vacancy := len(members) < jr.selection.size || jr.timing.steps == 0
	replacing := len(members) < len(jr.selection.members)

	list := slices.Clone(members)
	for _, w := range without(available, peers) {
		_, measured := w.Link(peers)
		if !measured {
			continue
		}
		// A link is measured twice, but the replacement of a failed member cannot wait for that.
		if w.LinkPending(peers) && !replacing {
			continue
		}

		hadTrial := w.Speed > 0
		if hadTrial || vacancy {
			list = append(list, w)
		}
	}
	return list
}

func (jr *jobRun) microBatches() int { return gradientStep{spec: &jr.job.Spec}.maxMicroBatches() }

// stepJob describes a gradient step. Audits are work too, so they bring spares into the group.
func (jr *jobRun) stepJob() steptime.Job {
	job := steptime.Job{
		MicroBatches: int(math.Round(float64(jr.microBatches()) * (1 + jr.cfg.Audit))),
		Parameters:   jr.job.Spec.Parameters,
		MinWorkers:   jr.minGroupSize(),
	}
	if jr.cfg.AllReduce != "auto" {
		job.Algorithm = steptime.Algorithm(jr.cfg.AllReduce)
	}
	return job
}

// describeWorkers returns the measurements of workers, with medians in place of missing ones.
func (jr *jobRun) describeWorkers(workers []*tracker.Worker, peers tracker.Peers) []steptime.Worker {
	var links []steptime.Link
	for _, w := range workers {
		if link, measured := w.Link(peers); measured {
			links = append(links, link)
		}
	}
	usualLink := median(links, func(a, b steptime.Link) int { return cmp.Compare(a.Up, b.Up) })
	if len(links) == 0 && jr.started {
		usualLink.RoundTrip = assumedRoundTrip
	}
	usual := usualSpeedOf(workers)

	list := make([]steptime.Worker, len(workers))
	for i, w := range workers {
		link, measured := w.Link(peers)
		if !measured {
			link = usualLink
		}
		list[i] = steptime.Worker{MicroBatch: assumedMicroBatch, Link: link}

		speed := w.PeakSpeed()
		if speed == 0 || usual.includes(speed) {
			speed = usual.peak
		}
		if speed > 0 && jr.timing.steps > 0 {
			// The timing is in tokens per step, and the speed in tokens per second. The limit prevents
			// an overflow.
			seconds := jr.timing.tokens / float64(jr.microBatches()) / speed
			list[i].MicroBatch = time.Duration(min(seconds, time.Hour.Seconds()) * float64(time.Second))
		}
	}
	return list
}

// usualSpeed holds the medians of the workers' peak and mean speeds, which are 0 if none is known.
type usualSpeed struct{ peak, mean float64 }

func usualSpeedOf(workers []*tracker.Worker) usualSpeed {
	var peaks, means []float64
	for _, w := range workers {
		if w.Speed > 0 {
			peaks = append(peaks, w.PeakSpeed())
			means = append(means, w.Speed)
		}
	}
	return usualSpeed{peak: median(peaks, cmp.Compare), mean: median(means, cmp.Compare)}
}

// includes reports whether a worker's peak speed is indistinguishable from the usual one. On noisy
// machines, peaks are far above means, and a worker is slow only if its peak is below their mean.
func (u usualSpeed) includes(peak float64) bool {
	slower := peak <= u.peak/sameSpeed && peak <= u.mean
	faster := peak >= u.peak*sameSpeed
	return !slower && !faster
}

// median sorts values and returns the middle one, or the zero value if there are none.
func median[T any](values []T, compare func(a, b T) int) (middle T) {
	if len(values) == 0 {
		return middle
	}
	slices.SortFunc(values, compare)
	return values[len(values)/2]
}

// review compares the generation with the best possible group, and schedules a change if that is
// justified. afterStep reports that a step has just been completed.
func (g *generation) review(afterStep bool) {
	jr := g.run
	if g.regroup { // A change is already scheduled.
		return
	}

	available := jr.available()
	if jr.needsAllWorkers() || len(g.ranks) < jr.minGroupSize() {
		if len(without(available, g.peers)) > 0 {
			g.changeGroup(nil, "a worker is joining")
		}
		return
	}

	candidates := jr.candidates(g.ranks, available)
	hasNews := afterStep || slices.ContainsFunc(candidates, g.isNewcomer)
	if !hasNews || anyLinkPending(g.ranks) {
		return
	}
	workers, ok := g.calibrate(candidates)
	if !ok {
		return
	}

	current := steptime.Predict(jr.stepJob(), workers[:len(g.ranks)], g.algorithm)
	next := groupOf(candidates, steptime.Choose(jr.stepJob(), workers))

	// A new worker joins at once unless it slows the step. Any other change must pass the hysteresis.
	grows := len(next.members) > len(g.ranks)
	if grows && slices.ContainsFunc(next.members, g.isNewcomer) && steptime.IsNoSlower(current, next.Estimate) {
		g.changeGroup(&next, "a worker is joining")
		return
	}

	if !afterStep {
		return
	}
	preference := g.whyPreferred(next)
	justified := jr.selection.hysteresis.Step(current, next.Estimate, preference != "")
	if !justified {
		return
	}

	reason := preference
	if steptime.IsFaster(current, next.Estimate) {
		reason = fmt.Sprintf("%s should take %v per step instead of %v",
			next.describe(), roundTime(next.Step()), roundTime(current.Step()))
	}
	g.changeGroup(&next, reason)

	// The old group can finish the steps in flight, or the new one can start at once and repeat every
	// step since the last commit.
	timeToFinish := time.Duration(len(g.steps)) * current.Step()
	timeToRepeat := time.Duration(g.planned-g.committedStep()) * next.Step()
	g.abandon = timeToFinish > timeToRepeat+stragglerGrace
}

// whyPreferred returns why next is desirable even if it is no faster than this generation, or "" if
// it is not.
func (g *generation) whyPreferred(next group) string {
	leaving := without(g.ranks, tracker.PeersOf(next.members))
	grows := len(next.members) > len(g.ranks)
	shrinks := len(next.members) < len(g.ranks)

	switch {
	case grows:
		return "a spare is joining, because it does not slow the step"
	case shrinks && slices.ContainsFunc(leaving, (*tracker.Worker).IsIdle):
		return "a member has no work"
	case len(leaving) == 0 && next.Algorithm == steptime.Ring && g.algorithm != steptime.Ring:
		return "the ring all-reduce has become about as fast as the direct one"
	}
	return ""
}

// isNewcomer reports whether w is a spare that no review has removed from a group.
func (g *generation) isNewcomer(w *tracker.Worker) bool {
	return !g.peers[w] && !g.run.spareOf(w).demoted
}

// changeGroup ends the generation at its next commit. next may be nil to choose the group then.
func (g *generation) changeGroup(next *group, reason string) {
	g.run.selection.next = next
	g.regroup = true
	g.regroupReason = reason
}

// calibrate describes the candidates, which begin with the members, and reconciles the members'
// links with the observed time of their all-reduce. It returns false if the links must be measured
// again first.
func (g *generation) calibrate(candidates []*tracker.Worker) (workers []steptime.Worker, ok bool) {
	jr := g.run
	workers = jr.describeWorkers(candidates, g.peers)
	if len(g.ranks) < 2 || len(g.reduces) == 0 {
		return workers, true
	}

	// If the all-reduce is much slower than predicted, a link may have changed. If new measurements do
	// not explain it either, the members may be at several sites, so they are measured against one.
	observed := slices.Min(g.reduces) // The fastest recent one waited least for slow members.
	longestExplained := allReduceSlack*g.predictAllReduce(workers) + allReduceJitter
	if g.reduces.isFull() && observed > longestExplained {
		if jr.timing.steps >= g.remeasureAt {
			g.remeasureAt = jr.timing.steps + remeasureSteps
			g.anchor = nil
			g.peers.ForgetLinks()
			return nil, false
		}

		if g.anchor == nil {
			// The anchor is the best-connected member, against which all links are measured.
			g.anchor = slices.MinFunc(g.ranks, func(a, b *tracker.Worker) int {
				return cmp.Compare(g.worstPairTime(a), g.worstPairTime(b))
			})
		}
		anchor := tracker.Peers{g.anchor: true}
		if slices.ContainsFunc(g.ranks, func(w *tracker.Worker) bool { return w.LinkPending(anchor) }) {
			return nil, false
		}
		workers = jr.describeWorkers(candidates, anchor)
	}

	// If it is faster, the measurements were disturbed, and must not cost a worker its place.
	factor := float64(max(observed, time.Microsecond)) / float64(g.predictAllReduce(workers))
	if factor < 1 {
		for i := range g.ranks {
			link := &workers[i].Link
			link.RoundTrip = time.Duration(factor * float64(link.RoundTrip))
			link.Up /= factor
			link.Down /= factor
		}
	}
	return workers, true
}

// predictAllReduce estimates the all-reduce of this generation, whose members come first in
// workers.
func (g *generation) predictAllReduce(workers []steptime.Worker) time.Duration {
	return steptime.AllReduceTime(g.run.job.Spec.Parameters, workers[:len(g.ranks)], g.algorithm)
}

// worstPairTime returns the time of an all-reduce between w and its worst measured peer. It tends
// to be shortest at the largest site.
func (g *generation) worstPairTime(w *tracker.Worker) time.Duration {
	link, _ := w.WorstLink(g.peers)
	return g.run.pairTime(link)
}

// pairTime returns the time of an all-reduce between two workers with the given link.
func (jr *jobRun) pairTime(link steptime.Link) time.Duration {
	pair := []steptime.Worker{{Link: link}, {Link: link}}
	return steptime.AllReduceTime(jr.job.Spec.Parameters, pair, steptime.Direct)
}

// roundTime rounds a duration for display.
func roundTime(d time.Duration) time.Duration {
	if d < 10*time.Millisecond {
		return d.Round(100 * time.Microsecond)
	}
	return d.Round(time.Millisecond)
}
