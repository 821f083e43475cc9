package tracker

import (
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// State is the state of a worker. Whether a worker belongs to the current generation is tracked
// separately, by the leader. The transitions are:
//
//	From           To            When
//	(connected)    Loading       the worker sends Hello
//	Loading        Probing       it has loaded the model ([Tracker.Admit])
//	Probing        Ready         a peer reaches it, or no peer reports an error
//	Probing        Unreachable   every peer that responds fails to reach it
//	Unreachable    Probing       its backoff expires ([Tracker.Tick])
//	Unreachable    Ready         it completes a step with other workers
//	Ready          Quarantined   it is blamed for a failure, or its host is crash-looping
//	Quarantined    Ready         its backoff expires
//	(any member)   Suspended     it is a straggler ([Worker.Suspend])
//	Suspended      Ready         it responds ([Worker.Resume]); an earlier backoff still applies
//	(any)          Incompatible  its model or numerics do not match ([Tracker.Reject])
type State int

const (
	// Loading means that the worker is loading the model or waiting for the job to start.
	Loading State = iota
	// Incompatible means that the worker cannot run the job, and is being disconnected.
	Incompatible
	// Probing means that peers are testing the worker's all-reduce address.
	Probing
	// Ready means that the worker is eligible for a generation.
	Ready
	// Quarantined means that the worker is used only if too few others are ready.
	Quarantined
	// Unreachable is like Quarantined, but ends with another probe.
	Unreachable
	// Suspended means that the worker was removed from a generation and has not yet responded.
	Suspended
)

func (s State) String() string {
	return [...]string{"loading", "incompatible", "probing", "ready", "quarantined", "unreachable", "suspended"}[s]
}

// State returns the worker's state at the given time.
func (w *Worker) State(now time.Time) State {
	if w.state == Ready && w.quarantinedUntil.After(now) {
		return Quarantined
	}
	return w.state
}

// IsReady reports whether the worker has loaded the model and was admitted to the job.
func (w *Worker) IsReady() bool { return w.state != Loading && w.state != Incompatible }

// Suspend marks the worker as a straggler that must abandon the given workload.
func (w *Worker) Suspend(abandoned Workload) {
	w.probe = nil
	w.abandoned = abandoned
	w.state = Suspended
	w.quarantine(true)
}

// Resume handles the response of a suspended worker. It reports whether the worker was suspended.
func (w *Worker) Resume(m *coordpb.Suspended) bool {
	if w.state != Suspended {
		return false
	}

	w.state = Ready
	if w.reason != "" {
		w.state = Unreachable
	}

	if cost, took := w.abandoned.Clamp(m.GradientCost, m.GradientNs); cost > 0 && took > 0 {
		// The measurement replaces the current estimate, and the next one replaces it in turn.
		w.Provisional = true
		w.Measure(cost, took)
		w.Provisional = true
	}

	w.Retrying = true // A pause says little about the worker's speed afterward.
	return true
}
