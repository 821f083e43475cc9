// Package tracker maintains the state, speed, links and health of the workers connected to a
// leader, and decides which of them are eligible for the next generation. See [State] for the
// transitions.
package tracker

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model/engine"
)

// Tracker holds the connected workers. It is not safe for concurrent use.
type Tracker struct {
	// AllowMixedNumerics lets workers of all numerics classes share a generation.
	AllowMixedNumerics bool

	logger  *slog.Logger
	workers map[string]*Worker      // Keyed by ID.
	addrs   map[location]int        // The number of workers with each address and key.
	ready   []*Worker               // The admitted workers, sorted by ID.
	crashes map[string]crashHistory // Keyed by host.
}

// New returns an empty tracker.
func New(logger *slog.Logger) *Tracker {
	return &Tracker{
		logger: logger, workers: map[string]*Worker{}, addrs: map[location]int{}, crashes: map[string]crashHistory{},
	}
}

// All returns the connected workers by ID. The caller must not modify the map.
func (t *Tracker) All() map[string]*Worker { return t.workers }

// Ready returns the admitted workers, sorted by ID. The caller must not modify the slice.
func (t *Tracker) Ready() []*Worker { return t.ready }

// Loading returns the number of workers in the Loading state.
func (t *Tracker) Loading() (n int) {
	for _, w := range t.workers {
		if w.state == Loading {
			n++
		}
	}
	return n
}

// AnyJoining reports whether a worker that connected before the given time is still loading the
// model or being probed for the first time.
func (t *Tracker) AnyJoining(connectedBefore time.Time) bool {
	for _, w := range t.workers {
		joining := w.state == Loading || w.state == Probing && w.strikes == 0
		if joining && w.connectedAt.Before(connectedBefore) {
			return true
		}
	}
	return false
}

// IsReady reports whether the worker with the given ID is connected and admitted.
func (t *Tracker) IsReady(id string) bool { return t.workers[id] != nil && t.workers[id].IsReady() }

// Has reports whether w is the current session for its ID.
func (t *Tracker) Has(w *Worker) bool { return t.workers[w.ID] == w }

// Add registers a worker, and renames it if its ID is in use. The caller must first resolve any
// Conflict.
func (t *Tracker) Add(w *Worker) {
	t.assignID(w)
	t.workers[w.ID] = w
	t.addrs[w.location()]++
	if t.addrs[w.location()] > 1 {
		t.logger.Info("workers share an address, so the leader relays their all-reduce traffic",
			"worker", w.ID, "addr", w.Addr)
	}
}

// Member tells peers how to reach w. An address that several workers with one key have could lead
// to any of them undetected, so it is not dialed.
func (t *Tracker) Member(w *Worker) *coordpb.Member {
	return &coordpb.Member{Id: w.ID, Addr: w.Addr, Key: w.Key, Relayed: t.addrs[w.location()] > 1}
}

// Remove unregisters w, unless a newer session has replaced it.
func (t *Tracker) Remove(w *Worker) {
	if !t.Has(w) {
		return
	}
	delete(t.workers, w.ID)
	w.unlink()
	t.addrs[w.location()]--
	if t.addrs[w.location()] == 0 {
		delete(t.addrs, w.location())
	}
	t.removeReady(w)
}

// Admit adds a worker that has loaded the model to the job, and probes its all-reduce address.
func (t *Tracker) Admit(w *Worker) {
	w.readyAt = time.Now()
	i, _ := t.search(w.ID)
	t.ready = slices.Insert(t.ready, i, w)
	if n := t.crashes[w.machine()].count; n >= 2 {
		w.quarantinedUntil = time.Now().Add(backoff(n - 1))
		t.logger.Warn("worker quarantined after repeated crashes on its host",
			"worker", w.ID, "host", w.Host, "crashes", n, "duration", w.QuarantineLeft())
	}
	t.startProbe(w)
}

// Reject marks a worker as incompatible with the job.
func (t *Tracker) Reject(w *Worker, reason string) {
	t.removeReady(w)
	w.reason = reason
	w.probe = nil
	w.state = Incompatible
}

func (t *Tracker) removeReady(w *Worker) {
	if i, found := t.search(w.ID); found && t.ready[i] == w {
		t.ready = slices.Delete(t.ready, i, i+1)
	}
}

func (t *Tracker) search(id string) (at int, found bool) {
	return slices.BinarySearchFunc(t.ready, id, func(o *Worker, id string) int { return strings.Compare(o.ID, id) })
}

// Available returns the largest group of eligible workers that are compatible. Quarantined and
// unreachable workers are included only if fewer than required are ready.
func (t *Tracker) Available(now time.Time, required int) (largest []*Worker) {
	for _, group := range t.groups() {
		if list := available(group, now, required); len(list) > len(largest) {
			largest = list
		}
	}
	return largest
}

func available(group []*Worker, now time.Time, required int) []*Worker {
	inState := func(states ...State) []*Worker {
		return slices.DeleteFunc(slices.Clone(group), func(w *Worker) bool {
			return !slices.Contains(states, w.State(now))
		})
	}
	if list := inState(Ready); len(list) >= required {
		return list
	}
	return inState(Ready, Quarantined, Unreachable)
}

// Silent returns the workers that have sent nothing since the given time, sorted by ID.
func (t *Tracker) Silent(since time.Time) (list []*Worker) {
	for _, w := range t.workers {
		if w.LastHeard().Before(since) {
			list = append(list, w)
		}
	}
	slices.SortFunc(list, func(a, b *Worker) int { return strings.Compare(a.ID, b.ID) })
	return list
}

// NumericsRemedy explains how to resolve a mismatch of two numerics classes.
func NumericsRemedy(a, b string) string {
	return engine.ExplainNumerics(a, b) +
		", or restart training with --allow-mixed-numerics to continue without bitwise reproducibility"
}

// Incompatible maps the IDs of workers that cannot run the job to the reason. Before the first
// generation, it includes workers outside the largest numerics group.
func (t *Tracker) Incompatible() map[string]string {
	reasons := map[string]string{}
	for id, w := range t.workers {
		if w.state == Incompatible {
			reasons[id] = w.reason
		}
	}

	groups := t.groups()
	largest := slices.MaxFunc(groups, func(a, b []*Worker) int { return len(a) - len(b) })
	for _, group := range groups {
		for _, w := range group {
			if group[0] != largest[0] {
				reasons[w.ID] = NumericsMismatch(w, largest[0])
			}
		}
	}

	return reasons
}

// NumericsMismatch describes why two workers cannot share a generation.
func NumericsMismatch(w, o *Worker) string {
	return fmt.Sprintf("worker %s computes with %q, worker %s with %q: %s",
		w.ID, w.Numerics, o.ID, o.Numerics, NumericsRemedy(w.Numerics, o.Numerics))
}

// groups divides the admitted workers into those that can share a generation, preserving their
// order.
func (t *Tracker) groups() [][]*Worker {
	list := t.ready
	differs := func(w *Worker) bool { return w.Numerics != list[0].Numerics }
	if t.AllowMixedNumerics || !slices.ContainsFunc(list, differs) {
		return [][]*Worker{list} // This is always the case after the first generation.
	}

	list = slices.Clone(list)
	slices.SortStableFunc(list, func(a, b *Worker) int { return strings.Compare(a.Numerics, b.Numerics) })
	var groups [][]*Worker
	for len(list) > 0 {
		n := slices.IndexFunc(list, differs)
		if n < 0 {
			n = len(list)
		}
		groups = append(groups, list[:n])
		list = list[n:]
	}

	return groups
}
