package launch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dptune/dpt/internal/sleep"
	"github.com/dptune/dpt/worker"
)

const (
	// A worker is not restarted after maxFailures in a row. One that is killed after minUptime starts
	// a new count, because that is preemption and not a fault of the worker.
	maxFailures  = 3
	minUptime    = 10 * time.Second
	restartDelay = 500 * time.Millisecond
	// rejoinDelay is how long a coordinator that has dismissed its workers has to exit.
	rejoinDelay = 10 * time.Second
)

// ErrFaulty marks an error of Config.RunWorker with which the worker has given up, for example
// after a failed self-test. It counts as a failure however long the worker ran, because loading a
// large model takes minutes.
var ErrFaulty = errors.New("faulty worker")

// supervise runs a local worker, in this process or another, until the job finishes or ctx is done.
// It returns an error only if the worker itself is at fault, because an error stops the coordinator
// and replaces its account of the job.
func supervise(ctx context.Context, run func() error) error {
	failures := 0
	for {
		start := time.Now()
		err := run()
		permanent, isPermanent := errors.AsType[*worker.PermanentError](err)

		delay := restartDelay
		switch {
		case err == nil || ctx.Err() != nil:
			return nil
		case isPermanent && permanent.Aborted:
			// The coordinator reports the job's failure once it has written the outputs. It stays only if
			// the leader that gave up was another replica, and then it needs its workers again.
			delay = rejoinDelay
		case isPermanent:
			return err
		case time.Since(start) > minUptime && !errors.Is(err, ErrFaulty):
			failures = 1
		default:
			failures++
		}

		if failures >= maxFailures {
			return fmt.Errorf("exited %d times in a row, last with %w", failures, err)
		}
		if sleep.For(ctx, delay) != nil {
			return nil
		}
	}
}
