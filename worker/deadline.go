package worker

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/sleep"
)

const (
	// slowRead is how long a healthy load or download may take between two signs of progress. A single
	// read can take that long on storage that first has to fetch the file.
	slowRead = 30 * time.Second
	// startDelay lets a coordinator with an equal timeout start with the workers that it has.
	startDelay = 5 * time.Second
)

// deadline measures the time without progress. It does not list the ways to be stuck. Instead, only
// something new restarts it, so that no loop of crashes or retries can hold this machine forever.
//
// A slow step, or the load of a large model, shows nothing new for a long time. Such work has limits
// of its own, so the deadline does not count the time in which it is under way. That time does not
// restart the deadline either, because work that keeps failing is under way again and again.
//
// The zero value is ready to use, and it is safe for concurrent use.
type deadline struct {
	busy      atomic.Bool  // Work is under way.
	committed atomic.Int64 // The last step that was reported as committed.

	mu       sync.Mutex
	elapsed  time.Duration
	furthest map[string]int64 // How far each activity has come since the last lasting result.
}

// expires waits until limit has passed without progress, and returns false if ctx ends first. It counts
// intervals instead of reading the clock, which advances while the process is suspended.
func (d *deadline) expires(ctx context.Context, limit time.Duration) bool {
	interval := min(limit/8+1, time.Second)
	for sleep.For(ctx, interval) == nil {
		if !d.busy.Load() && d.add(interval) >= limit {
			return true
		}
	}
	return false
}

func (d *deadline) add(interval time.Duration) (elapsed time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.elapsed += interval
	return d.elapsed
}

// reach restarts the deadline, and extends it by grace, if an activity has come further than before.
func (d *deadline) reach(activity string, position int64, grace time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if position <= d.furthest[activity] {
		return
	}

	if d.furthest == nil {
		d.furthest = map[string]int64{}
	}
	d.furthest[activity] = position
	d.elapsed = min(d.elapsed, -grace)
}

// restart records a lasting result. After it, every activity counts as new again, such as the load of
// the next job.
func (d *deadline) restart() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.elapsed = 0
	clear(d.furthest)
}

// commit restarts the deadline if the committed step has changed. It may fall with a new job.
func (d *deadline) commit(step int64) {
	if step > 0 && d.committed.Swap(step) != step {
		d.restart()
	}
}

// observe takes the leader's report from a heartbeat, which is nil if it has none.
func (d *deadline) observe(job *coordpb.JobProgress) {
	d.commit(job.GetCommitted())
	d.reach("loading the job", job.GetLoaded(), slowRead)
	d.reach("gathering workers", job.GetReady(), startDelay)
	d.reach("evaluating", job.GetEvaluated(), 0)
	d.busy.Store(job.GetBusy())
}
