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
	// A worker that crashes within minUptime, maxQuickExits times in a row, is not restarted.
	minUptime     = 10 * time.Second
	maxQuickExits = 3
	restartDelay  = 500 * time.Millisecond
	// rejoinDelay is how long a coordinator that has dismissed its workers has to exit.
	rejoinDelay = 10 * time.Second
)

// supervise runs a local worker, in this process or another, until the job finishes or ctx is done.
// It returns an error only if the worker itself is at fault, because an error stops the coordinator
// and replaces its account of the job.
func supervise(ctx context.Context, run func() error) error {
	quickExits := 0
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
		case time.Since(start) > minUptime:
			quickExits = 1
		default:
			quickExits++
		}

		if quickExits >= maxQuickExits {
			return fmt.Errorf("exited %d times shortly after starting, last with %w", quickExits, err)
		}
		if sleep.For(ctx, delay) != nil {
			return nil
		}
	}
}
