package selection

import (
	"cmp"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/internal/steptime"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// This file turns noisy and incomplete measurements into the inputs of package steptime.

const (
	// assumedMicroBatch is the time per micro-batch before any has been measured. It is long, so that
	// only a very slow link excludes a worker.
	assumedMicroBatch = time.Second
	// assumedRoundTrip applies if a new leader has measured no link in time, which suggests a slow
	// network. On one, the ring would take several times as long as the direct algorithm.
	assumedRoundTrip = 40 * time.Millisecond
	// Speeds within the factor sameSpeed of the median count as the median, so that noise does not
	// change the group.
	sameSpeed = 1.25
	// clearSlowdown is a factor that noise does not explain.
	clearSlowdown = sameSpeed * sameSpeed
	// remeasureSteps is the least number of steps between two measurements of a group's links, unless
	// the time of its all-reduce changes by allReduceSlack again.
	remeasureSteps = 128
	// An all-reduce contradicts the measured links if it takes more than allReduceSlack times the
	// prediction plus allReduceJitter.
	allReduceSlack, allReduceJitter = 2, 50 * time.Millisecond
	// From a round trip of longRoundTrip on, a measurement takes several steps, so it begins after a
	// single step that waits suddenWait longer than usual, at most once in remeasureSteps. A state
	// above maxSteadyState bytes causes such waits itself.
	longRoundTrip, suddenWait, maxSteadyState = 20 * time.Millisecond, 250 * time.Millisecond, 256 << 10
)

// stepJob describes a gradient step.
func (s *Selector) stepJob(in Input) steptime.Job {
	return steptime.Job{
		MicroBatches: s.cfg.MicroBatches,
		GradientSize: s.cfg.GradientSize,
		MinWorkers:   in.MinWorkers,
		Algorithm:    s.cfg.Algorithm,
	}
}

// describe returns the measurements of workers, with medians in place of missing ones.
func (s *Selector) describe(workers []*tracker.Worker, peers tracker.Peers) []steptime.Worker {
	var links []steptime.Link
	for _, w := range workers {
		if link, measured := w.Link(peers); measured {
			links = append(links, link)
		}
	}
	usualLink := median(links, func(a, b steptime.Link) int { return cmp.Compare(a.Up, b.Up) })
	started := s.cfg.Resumed || s.current.Members != nil
	if len(links) == 0 && started {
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
		if speed > 0 && s.timing.steps > 0 {
			// The timing is in tokens per step, and the speed in tokens per second. The limit prevents
			// an overflow.
			seconds := s.timing.tokens / float64(s.cfg.MicroBatches) / speed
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

// slowdown returns how many times slower than the members w computes, or 0 if that is unknown.
func (s *Selector) slowdown(w *tracker.Worker) float64 {
	if w.Speed == 0 {
		return 0
	}
	return usualSpeedOf(s.current.Members).peak / w.PeakSpeed()
}

// median sorts values and returns the middle one, or the zero value if there are none.
func median[T any](values []T, compare func(a, b T) int) (middle T) {
	if len(values) == 0 {
		return middle
	}
	slices.SortFunc(values, compare)
	return values[len(values)/2]
}

// calibrate describes the candidates, which begin with the members, and reconciles the members'
// links with the observed time of their all-reduce. workers is nil if links must be measured first,
// and stale then names any whose measurements are out of date.
func (s *Selector) calibrate(candidates []*tracker.Worker) (workers []steptime.Worker, stale []*tracker.Worker) {
	g := &s.current
	isAwaited := func(w *tracker.Worker) bool {
		// During slow steps, one measurement suffices. So does an overdue one, if the other end is
		// not the cause, or the previous review could not add another with a different peer.
		_, measured := w.Link(g.peers)
		slow := w.DelaysMeasurement(g.reviewedAt, g.peers) || w.LinkOverdue(g.reviewedAt)
		suffices := g.degraded && (measured || slow)
		return w.LinkPending(g.peers) && !suffices
	}
	if slices.ContainsFunc(g.Members, isAwaited) {
		return nil, nil
	}
	workers = s.describe(candidates, g.peers)
	if len(g.Members) < 2 || len(g.reduces) == 0 {
		return workers, nil
	}

	sudden := g.jumped && !g.degraded && g.steps >= g.suddenAt && s.cfg.StateSize <= maxSteadyState
	g.jumped = false
	isDistant := func(w steptime.Worker) bool { return w.Link.RoundTrip >= longRoundTrip }
	if sudden && slices.ContainsFunc(workers[:len(g.Members)], isDistant) {
		g.suddenAt = g.steps + remeasureSteps
		g.degraded = true
		return nil, g.Members
	}

	observed := max(slices.Min(g.reduces), time.Microsecond) // The fastest one waited least for slow members.
	credible := observed                                     // The longest all-reduce that the links may predict.
	if g.degraded {
		credible = max(observed, g.lastWait) // The member with the slow link waits least in the all-reduce.
	}

	// A slow link takes several steps to measure. Until then, it is assumed to explain the all-reduce.
	for i, w := range g.Members {
		if _, measured := w.Link(g.peers); !measured && g.degraded {
			bandwidth := steptime.AllReduceBytes(s.cfg.GradientSize, len(g.Members)) / credible.Seconds()
			workers[i].Link = steptime.Link{Up: bandwidth, Down: bandwidth}
		}
	}
	g.degraded = anyLinkPending(g.Members, g.peers)
	if observed > allReduceSlack*g.slowReduce || allReduceSlack*observed < g.slowReduce {
		g.remeasureAt = 0
	}

	// If the all-reduce is much slower than predicted, a link may have changed. If new measurements do
	// not explain it either, the members may be at several sites, so they are measured against one.
	longestExplained := allReduceSlack*s.predictAllReduce(workers) + allReduceJitter
	if g.reduces.isFull() && observed > longestExplained {
		if g.steps >= g.remeasureAt {
			g.remeasureAt = g.steps + remeasureSteps
			g.slowReduce = observed
			g.degraded = true
			g.anchor = nil
			return nil, g.Members
		}

		if g.anchor == nil {
			g.anchor = s.bestConnected()
		}
		anchor := tracker.Peers{g.anchor: true}
		if anyLinkPending(g.Members, anchor) {
			return nil, nil
		}
		workers = s.describe(candidates, anchor)
	}

	// If it is faster, the measurements were disturbed, and must not cost a worker its place.
	factor := float64(credible) / float64(s.predictAllReduce(workers))
	if factor < 1 {
		for i := range g.Members {
			link := &workers[i].Link
			link.RoundTrip = time.Duration(factor * float64(link.RoundTrip))
			link.Up /= factor
			link.Down /= factor
		}
	}
	return workers, nil
}

func anyLinkPending(workers []*tracker.Worker, peers tracker.Peers) bool {
	return slices.ContainsFunc(workers, func(w *tracker.Worker) bool { return w.LinkPending(peers) })
}

// predictAllReduce estimates the all-reduce of the members, which come first in workers.
func (s *Selector) predictAllReduce(workers []steptime.Worker) time.Duration {
	return steptime.AllReduceTime(s.cfg.GradientSize, workers[:len(s.current.Members)], s.current.Algorithm)
}

// bestConnected returns the member whose worst link is best. It tends to be at the largest site.
func (s *Selector) bestConnected() *tracker.Worker {
	worstPairTime := func(w *tracker.Worker) time.Duration {
		link, _ := w.WorstLink(s.current.peers)
		return s.pairTime(link)
	}
	return slices.MinFunc(s.current.Members, func(a, b *tracker.Worker) int {
		return cmp.Compare(worstPairTime(a), worstPairTime(b))
	})
}

// pairTime returns the time of an all-reduce between two workers with the given link.
func (s *Selector) pairTime(link steptime.Link) time.Duration {
	return steptime.AllReduceTime(s.cfg.GradientSize, []steptime.Worker{{Link: link}, {Link: link}}, steptime.Direct)
}
