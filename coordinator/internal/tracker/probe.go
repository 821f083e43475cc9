package tracker

import (
	"fmt"
	"maps"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/injected"
)

// maxProbers is the number of peers that test a new worker's all-reduce address.
const maxProbers = 3

// ProbeTimeout is how long the leader waits for workers to respond to a query.
const ProbeTimeout = 6 * time.Second

// probe is a reachability test of one worker's all-reduce address.
type probe struct {
	since   time.Time
	pending map[*Worker]bool // Peers that have not responded.
	failure string           // The last error that a peer reported.
}

// startProbe asks a few peers to connect to w. Without peers, w is ready immediately.
func (t *Tracker) startProbe(w *Worker) {
	p := &probe{since: time.Now(), pending: map[*Worker]bool{}}
	w.reason = ""
	w.probe = p
	w.state = Probing

	at, _ := t.search(w.ID)
	for i := range t.ready {
		peer := t.ready[(at+1+i)%len(t.ready)]
		if peer != w && peer.state != Suspended && len(p.pending) < maxProbers {
			p.pending[peer] = true
			m := &coordpb.Probe{Member: t.Member(w)}
			peer.Send(&coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Probe{Probe: m}})
		}
	}

	t.resolveProbe(w, p.since)
}

// RecordProbe records a peer's attempt to reach the worker id. An empty failure means success, and
// one success is sufficient.
func (t *Tracker) RecordProbe(peer *Worker, id, failure string) {
	for _, w := range t.ready {
		switch {
		case w.ID != id || w.state != Probing || !w.probe.pending[peer]:
		case failure == "":
			w.probe = nil
			w.state = Ready
		default:
			delete(w.probe.pending, peer)
			w.probe.failure = fmt.Sprintf("%s: %s", peer, failure)
			t.resolveProbe(w, time.Now())
		}
	}
}

// resolveProbe ends a probe once all peers have responded, left or timed out. A missing response
// does not count against w.
func (t *Tracker) resolveProbe(w *Worker, now time.Time) {
	p := w.probe
	maps.DeleteFunc(p.pending, func(peer *Worker, _ bool) bool { return !t.Has(peer) })
	if len(p.pending) > 0 && now.Sub(p.since) < ProbeTimeout {
		return
	}

	w.probe = nil
	w.state = Ready
	if p.failure == "" || injected.Enabled(injected.SkipQuarantine) {
		return
	}

	w.reason = p.failure
	w.state = Unreachable
	w.quarantine(false)
	t.logger.Warn("worker quarantined because its all-reduce address is unreachable", "worker", w.ID, "host", w.Host,
		"addr", w.Addr, "duration", w.QuarantineLeft(), "reason", p.failure)
	w.Notify("other workers cannot reach this worker at %s (%s); advertise a reachable address; retrying in %v",
		w.Addr, p.failure, w.QuarantineLeft())
}

// Tick expires old probes and probes unreachable workers whose backoff has ended.
func (t *Tracker) Tick(now time.Time) {
	for _, w := range t.ready {
		if w.state == Probing {
			t.resolveProbe(w, now)
		} else if w.state == Unreachable && !w.quarantinedUntil.After(now) {
			t.startProbe(w)
		}
	}
}
