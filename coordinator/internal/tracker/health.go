package tracker

import (
	"fmt"
	"net"
	"time"
)

const (
	// A quarantine starts at minQuarantine and doubles with each strike, up to maxQuarantine.
	minQuarantine, maxQuarantine = 2 * time.Second, time.Minute
	// recoverySteps is the number of consecutive healthy steps that clear a worker's strikes.
	recoverySteps = 50
	// An exit within crashAge of joining counts as a crash of the host for crashMemory.
	crashAge, crashMemory = time.Minute, 10 * time.Minute
)

// FailureReport is a worker's report of why its generation failed.
type FailureReport struct {
	Reporter *Worker
	Peer     *Worker // The peer involved, if any.
	Reason   string
	Stalled  bool // The all-reduce hung instead of failing.
}

// QuarantineSuspects quarantines the workers blamed for a generation's failure. Of two neighbors,
// it blames the one that has failed with more peers, then the one with more strikes, then the newer
// one. A first strike goes unpunished if the generation made progress and did not stall.
func (t *Tracker) QuarantineSuspects(reports []FailureReport, madeProgress bool) {
	for _, report := range reports {
		if report.Peer != nil && report.Peer != report.Reporter {
			report.Reporter.failedPeers[report.Peer.ID] = true
			report.Peer.failedPeers[report.Reporter.ID] = true
		}
	}

	reasons := map[*Worker]string{}
	stalled := false
	for _, report := range reports {
		stalled = stalled || report.Stalled
		if !t.Has(report.Reporter) || report.Peer != nil && !t.Has(report.Peer) {
			continue // The disconnect explains the failure.
		}
		suspect := report.Reporter
		if report.Peer != nil && report.Peer.isMoreSuspectThan(report.Reporter) {
			suspect = report.Peer
		}
		if suspect.state != Suspended && reasons[suspect] == "" {
			reasons[suspect] = fmt.Sprintf("%s: %s", report.Reporter, report.Reason)
		}
	}

	for w, reason := range reasons {
		w.quarantine(madeProgress && !stalled)
		if w.QuarantineLeft() > 0 {
			t.logger.Warn("worker quarantined after all-reduce failures", "worker", w.ID, "host", w.Host,
				"duration", w.QuarantineLeft(), "reason", reason)
		} else {
			t.logger.Info("all-reduce failed; retrying", "worker", w.ID, "host", w.Host, "reason", reason)
		}
	}
}

// isMoreSuspectThan reports whether w is more likely than o to have caused a failure between them.
func (w *Worker) isMoreSuspectThan(o *Worker) bool {
	switch {
	case len(w.failedPeers) != len(o.failedPeers):
		return len(w.failedPeers) > len(o.failedPeers)
	case w.strikes != o.strikes:
		return w.strikes > o.strikes
	}
	return w.readyAt.After(o.readyAt)
}

// quarantine adds a strike and starts the backoff. If lenient is set, the first strike is free.
func (w *Worker) quarantine(lenient bool) {
	w.strikes++
	w.healthySteps = 0
	times := w.strikes
	if lenient {
		times--
	}
	if times > 0 {
		w.quarantinedUntil = time.Now().Add(backoff(times))
	}
}

// backoff returns the quarantine duration after the given positive number of strikes.
func backoff(times int) time.Duration { return min(minQuarantine<<min(times-1, 10), maxQuarantine) }

// QuarantineLeft returns the remaining quarantine time.
func (w *Worker) QuarantineLeft() time.Duration {
	return max(0, time.Until(w.quarantinedUntil)).Round(time.Millisecond)
}

// crashHistory counts the workers on one host that exited shortly after joining.
type crashHistory struct {
	count int
	last  time.Time
}

// machine returns the host part of the all-reduce address, qualified by the network that it is on.
func (w *Worker) machine() string {
	host, _, err := net.SplitHostPort(w.Addr)
	if err != nil {
		host = w.Addr
	}
	return w.Origin + " " + host
}

// RecordExit counts an early exit as a crash of the worker's host.
func (t *Tracker) RecordExit(w *Worker) {
	now := time.Now()
	if !w.IsReady() || w.steps >= recoverySteps || now.Sub(w.readyAt) > crashAge {
		return
	}
	for machine, history := range t.crashes {
		if now.Sub(history.last) > crashMemory {
			delete(t.crashes, machine)
		}
	}
	history := t.crashes[w.machine()]
	t.crashes[w.machine()] = crashHistory{history.count + 1, now}
}

// RecordStep credits the members of a generation with a completed step.
func (t *Tracker) RecordStep(members []*Worker) {
	for _, w := range members {
		w.healthySteps++
		if w.healthySteps >= recoverySteps {
			w.strikes = 0
			clear(w.failedPeers)
		}

		w.steps++
		if w.steps == recoverySteps {
			delete(t.crashes, w.machine())
		}
		if w.state == Unreachable && len(members) > 1 {
			w.reason = ""
			w.state = Ready
		}
	}
}
