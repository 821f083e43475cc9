package cluster

import (
	"sync/atomic"
	"time"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/worker"
)

// stepHold keeps workers from computing a step until it is released.
//
// A test that disturbs a running job holds a later step. Steps take milliseconds, and a test learns of
// them only after the outputs are written, so the job could otherwise end before the disturbance.
type stepHold struct {
	step     int64
	reached  atomic.Bool // A worker has computed the step before the held one.
	released atomic.Bool
}

func holdStep(step int64) *stepHold { return &stepHold{step: step} }

func (h *stepHold) release() { h.released.Store(true) }

// apply subjects a worker to the hold. It keeps a backbone that the test has configured before.
func (h *stepHold) apply(cfg *worker.Config) {
	cfg.Observer = h
	if cfg.Open == nil {
		withBackbone(func(b worker.Backbone) worker.Backbone { return b })(cfg)
	}
	open := cfg.Open

	// The model polls Interrupted before each layer. Waiting there lets the worker stop as usual.
	cfg.Open = func(dir string, options model.Options) (worker.Backbone, error) {
		interrupted := options.Interrupted
		options.Interrupted = func() bool {
			for h.reached.Load() && !h.released.Load() && !interrupted() {
				time.Sleep(time.Millisecond)
			}
			return interrupted()
		}
		return open(dir, options)
	}
}

func (h *stepHold) Joined(bool)   {}
func (h *stepHold) Stalled(error) {}

func (h *stepHold) Step(stats worker.StepStats) {
	if stats.Step == h.step-1 {
		h.reached.Store(true)
	}
}
