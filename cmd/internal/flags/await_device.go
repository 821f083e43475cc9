package flags

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/dptune/dpt/internal/clock"
)

// slowStart is the time after which a device that is still starting is worth a message.
const slowStart = 3 * time.Second

// AwaitDevice returns the result of start, which opens a device, unless ctx ends or the limit passes
// first. A limit of 0 means none.
//
// A GPU's driver can block forever, on a faulty machine or while its Multi-Process Service serves another
// user. Such a call cannot be canceled, so its goroutine lives until the process exits.
func AwaitDevice[T any](ctx context.Context, limit time.Duration, logger *slog.Logger, start func() (T, error)) (
	T, error,
) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	timeout := clock.AfterFunc(cmp.Or(limit, math.MaxInt64), func() {
		stop(fmt.Errorf("the GPU's driver has not responded for %v; see whether nvidia-smi works, or raise "+
			"--wait-timeout", limit))
	})
	defer timeout.Stop()
	slow := time.AfterFunc(slowStart, func() { logger.Info("waiting for the GPU to start") })
	defer slow.Stop()

	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = start()
		done <- err
	}()

	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return *new(T), context.Cause(ctx)
	}
}
