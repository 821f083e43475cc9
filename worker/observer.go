package worker

import (
	"time"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// Observer receives a worker's activity, for metrics and readiness checks. Its methods may be
// called concurrently and must not block.
type Observer interface {
	// Joined reports whether the worker is connected and is either ready for the job or idle.
	Joined(joined bool)
	// Stalled reports that a model call has stopped making progress, or nil if it has continued.
	Stalled(reason error)
	// Step reports a step that this worker has computed. It may never be committed.
	Step(s StepStats)
}

// StepStats holds one worker's timings for one step.
type StepStats struct {
	Generation uint64
	Step       int64
	Gradient   time.Duration       // Computing the shard.
	AllReduce  time.Duration       // Includes waiting for slower workers.
	Whole      time.Duration       // From the plan to the report.
	Algorithm  allreduce.Algorithm // The algorithm that the all-reduce ran.
	// Sent and Received count the bytes of the all-reduce's messages since the process started.
	Sent, Received uint64
}

func (w *worker) observeJoined(joined bool) {
	if w.Observer != nil {
		w.Observer.Joined(joined)
	}
}

func (w *worker) observeStalled(reason error) {
	if w.Observer != nil {
		w.Observer.Stalled(reason)
	}
}

// progressLogInterval is the minimum time between logged steps.
const progressLogInterval = 10 * time.Second

// stepTimes holds the start times of a step's phases.
type stepTimes struct{ compute, reduce, update time.Time }

func (w *worker) observeStep(p *coordpb.Plan, total int64, t stepTimes, algorithm allreduce.Algorithm) {
	if time.Since(w.progressLogged) >= progressLogInterval {
		w.progressLogged = time.Now()
		w.Logger.Info("training", "step", p.Step, "of", total,
			"compute", t.reduce.Sub(t.compute), "allreduce", t.update.Sub(t.reduce))
	}
	if w.Observer == nil {
		return
	}

	sent, received := w.node.Traffic()
	w.Observer.Step(StepStats{
		Generation: p.Generation,
		Step:       p.Step,
		Gradient:   t.reduce.Sub(t.compute),
		AllReduce:  t.update.Sub(t.reduce),
		Whole:      time.Since(t.compute),
		Algorithm:  algorithm,
		Sent:       sent,
		Received:   received,
	})
}
