package launch

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/worker"
)

func TestSupervise(t *testing.T) {
	crash := errors.New("killed")
	preempted := errors.New("killed after a step")
	evicted := &worker.PermanentError{Err: errors.New("evicted")}
	jobFailed := &worker.PermanentError{Err: errors.New("the job failed"), Aborted: true}

	for _, c := range []struct {
		name        string
		uptime      time.Duration // Each run of the worker ends with err after uptime.
		err         error
		coordinator time.Duration // The coordinator returns after this time.
		wantRuns    int
		want        error
	}{
		{"the job finishes", time.Second, nil, time.Hour, 1, nil},
		{"the job fails, and its outputs are slow", 0, jobFailed, 5 * time.Second, 1, nil},
		{"the coordinator outlives the failure", 0, jobFailed, 45 * time.Second, 5, nil},
		{"the worker is evicted", time.Second, evicted, time.Hour, 1, evicted},
		{"the worker crashes at once", time.Second, crash, time.Hour, 3, crash},
		{"the worker crashes now and then", time.Minute, preempted, 5 * time.Minute, 5, nil},
		{"a slow load fills the memory", time.Minute, crash, time.Hour, 3, crash},
		{"the worker fails as it is stopped", time.Minute, evicted, time.Second, 1, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.coordinator)
			defer cancel()

			runs := 0
			var progress atomic.Int64
			var log strings.Builder
			err := supervise(ctx, &progress, slog.New(slog.NewTextHandler(&log, nil)), func() error {
				runs++
				time.Sleep(c.uptime)
				if c.err == preempted {
					progress.Add(1)
				}
				return c.err
			})
			assert.ErrorIs(t, err, c.want, c.name)
			assert.Equal(t, c.wantRuns, runs, c.name)
			if c.err == crash || c.err == preempted {
				assert.Equal(t, runs-1, strings.Count(log.String(), "restarting"), c.name)
			}
		})
	}
}
