package sim

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"
)

// readyTimeout is how long a replica of an idle queue may stay unready. It covers raft's longest
// backoff after a replica was unreachable.
const readyTimeout = 30 * time.Second

// addIdleRestarts restarts some replicas after the queue has drained.
func (p *Plan) addIdleRestarts(r *rand.Rand) {
	for range r.IntN(3) {
		p.IdleRestarts = append(p.IdleRestarts, Fault{
			At:   between(r, 0, 3*time.Second),
			For:  between(r, 50*time.Millisecond, 2*time.Second),
			Kind: pick(r, []Kind{Stop, Stop, Crash, PowerLoss}),
			Host: pick(r, p.coordinators()),
		})
	}
}

// idle restarts replicas one at a time while nothing is committed, as a rolling update does. All
// replicas must become ready before and after each restart.
func (w *world) idle() {
	w.awaitReady()
	for _, f := range w.plan.IdleRestarts {
		if !w.sleep(f.At) {
			return
		}

		w.mu.Lock()
		p := w.current[f.Host]
		p.stopping = f.Kind == Stop
		w.recordLocked("fault while idle: %v", f)
		w.mu.Unlock()

		if f.Kind == Stop {
			p.cancel(errStop)
		} else {
			p.crash(f.Kind == PowerLoss, string(f.Kind))
		}

		<-p.done
		w.crashes <- crashEvent{p, &f}
		w.awaitReady()
	}
}

// awaitReady reports a violation unless every replica passes its readiness probe in time.
func (w *world) awaitReady() {
	deadline := w.now() + readyTimeout
	for _, name := range w.plan.coordinators() {
		for w.readiness(name) != nil && w.now() < deadline {
			if !w.sleep(queuePoll) {
				return
			}
		}
		if err := w.readiness(name); err != nil && w.now() >= deadline {
			w.violation("%s is not ready after %v of an idle queue: %v", name, readyTimeout, err)
		}
	}
}

// readiness returns nil if the named replica is ready.
func (w *world) readiness(name string) error {
	w.mu.Lock()
	p := w.current[name]
	dead := p.dead
	w.mu.Unlock()

	state := p.state.Load()
	if dead || state == nil {
		return errors.New("it is not running")
	}
	return (*state)().Waiting
}

func TestRollingRestartOfIdleQueue(t *testing.T) {
	for _, kind := range []Kind{Stop, Crash} {
		plan := ReferencePlan(false)
		plan.Replicas = 3
		plan.Users = [][]Call{{{Method: Submit, Job: "b"}}}
		for _, name := range plan.coordinators() {
			restart := Fault{At: time.Second, For: time.Second, Kind: kind, Host: name}
			plan.IdleRestarts = append(plan.IdleRestarts, restart)
		}
		mustPass(t, plan)
	}
}
