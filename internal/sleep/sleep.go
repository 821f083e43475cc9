// Package sleep pauses a goroutine until a duration has passed or a context is done.
package sleep

import (
	"context"
	"time"
)

// For sleeps for d. If ctx is done first, it returns the cause.
func For(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
