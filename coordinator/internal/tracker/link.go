package tracker

import (
	"cmp"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/steptime"
)

const (
	// linkSamples is the number of measurements that a link needs, with different peers if possible.
	// A single one cannot tell which of the two workers is slow.
	linkSamples = 2
	// linkTimeout is how long the leader waits for a measurement. Workers give up sooner.
	linkTimeout = 20 * time.Second
	// A measurement is overdue after twice the time of the worker's fastest one, plus linkJitter. The
	// worker may then take part in another, up to maxMeasurements, to learn which end is slow.
	linkJitter, maxMeasurements = 100 * time.Millisecond, 2
	// maxLinkRetry bounds the delay after failed measurements.
	maxLinkRetry = 15 * time.Second
	// Reported bandwidths are clamped to this range, in bytes per second.
	minBandwidth, maxBandwidth = 1e3, 1e12
)

// Peers is a set of workers. A link is measured against those that it would exchange gradients
// with.
type Peers map[*Worker]bool

// PeersOf returns the set of the given workers.
func PeersOf(list []*Worker) Peers {
	set := make(Peers, len(list))
	for _, w := range list {
		set[w] = true
	}
	return set
}

// Others returns the workers of list that are not in the set.
func (peers Peers) Others(list []*Worker) []*Worker {
	return slices.DeleteFunc(slices.Clone(list), func(w *Worker) bool { return peers[w] })
}

// links holds the measurements between one worker and its peers.
type links struct {
	paths        map[*Worker]*path
	measurements []*measurement // The measurements that the worker takes part in.
	linkTime     time.Duration  // The duration of its fastest measurement, or 0.
	refreshLink  bool           // Another measurement is wanted, however many there are.
	linkFailures int            // Consecutive failed measurements.
	linkRetryAt  time.Time
}

// path holds the measurements with one peer.
type path struct {
	attempts, samples int
	latest            steptime.Link
	link              steptime.Link // The better of the last two samples, because noise only slows.
}

// measurement is a measurement in progress.
type measurement struct {
	from, to *Worker
	since    time.Time
}

// Link returns the best values measured with any of peers, or with any worker if there are none.
// Both ends limit a measurement, so the best one describes this worker.
func (w *Worker) Link(peers Peers) (link steptime.Link, measured bool) {
	return w.combinePaths(peers, better)
}

// WorstLink is like Link, but returns the worst values. They matter if the bottleneck lies between
// groups of workers, such as two sites.
func (w *Worker) WorstLink(peers Peers) (link steptime.Link, measured bool) {
	return w.combinePaths(peers, worse)
}

func (w *Worker) combinePaths(peers Peers, combine func(a, b steptime.Link) steptime.Link) (
	link steptime.Link, measured bool,
) {
	onlyPeers := w.samplesWith(peers) > 0
	for peer, p := range w.paths {
		switch {
		case p.samples == 0 || onlyPeers && !peers[peer]:
		case measured:
			link = combine(link, p.link)
		default:
			link = p.link
			measured = true
		}
	}
	return link, measured
}

func better(a, b steptime.Link) steptime.Link {
	return steptime.Link{RoundTrip: min(a.RoundTrip, b.RoundTrip), Up: max(a.Up, b.Up), Down: max(a.Down, b.Down)}
}

func worse(a, b steptime.Link) steptime.Link {
	return steptime.Link{RoundTrip: max(a.RoundTrip, b.RoundTrip), Up: min(a.Up, b.Up), Down: min(a.Down, b.Down)}
}

func (w *Worker) samplesWith(peers Peers) (n int) {
	for peer, p := range w.paths {
		if peers[peer] {
			n += p.samples
		}
	}
	return n
}

func (w *Worker) lacksSamples(peers Peers) bool {
	alone := len(peers) == 0 || len(peers) == 1 && peers[w]
	return !alone && w.samplesWith(peers) < linkSamples
}

// LinkPending reports whether the measurements of the link to peers are incomplete and worth
// waiting for.
func (w *Worker) LinkPending(peers Peers) bool { return w.linkFailures == 0 && w.lacksSamples(peers) }

// LinkOverdue reports whether the worker's link is being measured, and every such measurement is
// taking much longer than they used to.
func (w *Worker) LinkOverdue(now time.Time) bool {
	return len(w.measurements) > 0 && w.isOverdue(w.measurements[len(w.measurements)-1], now)
}

// DelaysMeasurement reports whether the worker is the slow end of an overdue measurement: the other
// end has completed one with another of peers.
func (w *Worker) DelaysMeasurement(now time.Time, peers Peers) bool {
	return slices.ContainsFunc(w.measurements, func(m *measurement) bool {
		other := m.to
		if other == w {
			other = m.from
		}
		return w.isOverdue(m, now) && other.samplesWith(peers) > 0
	})
}

func (w *Worker) isOverdue(m *measurement, now time.Time) bool {
	return w.linkTime > 0 && now.Sub(m.since) > 2*w.linkTime+linkJitter
}

// canMeasure reports whether w may begin a measurement. Concurrent ones would compete for its
// bandwidth.
func (w *Worker) canMeasure(now time.Time) bool {
	return len(w.measurements) == 0 || len(w.measurements) < maxMeasurements && w.LinkOverdue(now)
}

func (w *Worker) isMeasuring(peer *Worker) bool {
	return slices.ContainsFunc(w.measurements, func(m *measurement) bool { return m.from == peer || m.to == peer })
}

// RefreshLink requests one more measurement.
func (w *Worker) RefreshLink() { w.refreshLink = true }

// ForgetLinks discards the measurements between w and all other workers, so that they are repeated.
func (w *Worker) ForgetLinks() {
	for peer := range w.paths {
		delete(peer.paths, w)
	}
	clear(w.paths)
}

// MeasureLinks starts the measurements that are due between workers and group.
func (t *Tracker) MeasureLinks(now time.Time, workers, group []*Worker) {
	peers := PeersOf(group)
	for _, w := range workers {
		if len(w.measurements) > 0 && now.Sub(w.measurements[0].since) > linkTimeout {
			w.measurements[0].fail(now)
		}
		if !w.canMeasure(now) || now.Before(w.linkRetryAt) {
			continue
		}
		if !w.refreshLink && !w.lacksSamples(peers) {
			continue
		}

		peer := w.nextPeer(now, group)
		if peer == nil {
			continue
		}

		m := &measurement{from: w, to: peer, since: now}
		w.measurements = append(w.measurements, m)
		peer.measurements = append(peer.measurements, m)
		w.refreshLink = false
		w.pathTo(peer).attempts++
		peer.pathTo(w).attempts++
		request := &coordpb.MeasureLink{Peer: t.Member(peer)}
		w.Send(&coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_MeasureLink{MeasureLink: request}})
	}
}

// nextPeer returns one of the workers of group with which w has been paired least, or nil if they
// are all busy. It prefers the one with the fewest peers, so that no slow worker is everyone's.
func (w *Worker) nextPeer(now time.Time, group []*Worker) (next *Worker) {
	fewest := -1
	for _, peer := range group {
		attempts := 0
		if p := w.paths[peer]; p != nil {
			attempts = p.attempts
		}
		if peer == w || w.isMeasuring(peer) || fewest >= 0 && attempts > fewest {
			continue
		}

		if attempts != fewest {
			fewest = attempts
			next = nil
		}
		if peer.canMeasure(now) && (next == nil || len(peer.paths) < len(next.paths)) {
			next = peer
		}
	}
	return next
}

func (w *Worker) pathTo(peer *Worker) *path {
	if w.paths == nil {
		w.paths = map[*Worker]*path{}
	}
	if w.paths[peer] == nil {
		w.paths[peer] = new(path)
	}
	return w.paths[peer]
}

// RecordLink records the result of a measurement that w was asked for, and ignores any other.
func (t *Tracker) RecordLink(w *Worker, r *coordpb.LinkReport) {
	i := slices.IndexFunc(w.measurements, func(m *measurement) bool { return m.from == w && m.to.ID == r.PeerId })
	if i < 0 {
		return
	}

	m := w.measurements[i]
	if r.Error != "" || !(r.Up > 0 && r.Down > 0) {
		t.logger.Debug("link measurement failed", "worker", w.ID, "peer", m.to.ID)
		m.fail(time.Now())
		return
	}

	m.end()
	took := time.Since(m.since)
	for _, end := range []*Worker{m.from, m.to} {
		end.linkTime = min(took, cmp.Or(end.linkTime, took))
	}

	link := steptime.Link{
		RoundTrip: min(max(time.Duration(r.RoundTripNs), 0), linkTimeout),
		Up:        min(max(r.Up, minBandwidth), maxBandwidth),
		Down:      min(max(r.Down, minBandwidth), maxBandwidth),
	}
	t.logger.Debug("link measured", "worker", w.ID, "peer", m.to.ID, "link", link)
	w.AddLinkSample(m.to, link)
}

// AddLinkSample records a measurement of the path from w to peer on both workers.
func (w *Worker) AddLinkSample(peer *Worker, link steptime.Link) {
	w.addSample(peer, link)
	peer.addSample(w, steptime.Link{RoundTrip: link.RoundTrip, Up: link.Down, Down: link.Up})
}

func (w *Worker) addSample(peer *Worker, link steptime.Link) {
	p := w.pathTo(peer)
	p.link = link
	if p.samples > 0 {
		p.link = better(link, p.latest)
	}
	p.latest = link
	p.samples++
	w.linkFailures = 0
}

func (m *measurement) end() {
	for _, w := range []*Worker{m.from, m.to} {
		w.measurements = slices.DeleteFunc(w.measurements, func(o *measurement) bool { return o == m })
	}
}

// fail ends a measurement and delays the next one of its initiator.
func (m *measurement) fail(now time.Time) {
	m.end()
	m.from.linkFailures++
	m.from.linkRetryAt = now.Add(min(backoff(m.from.linkFailures), maxLinkRetry))
}

// unlink removes all references to a worker that has left from its peers.
func (w *Worker) unlink() {
	for len(w.measurements) > 0 {
		w.measurements[0].end()
	}
	w.ForgetLinks()
}
