package launch

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/worker"
)

func TestSupervise(t *testing.T) {
	crash := errors.New("killed")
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
		{"the worker crashes now and then", time.Minute, crash, 5 * time.Minute, 5, nil},
		{"the self-test fails after a slow load", time.Minute, ErrFaulty, time.Hour, 3, ErrFaulty},
		{"the worker fails as it is stopped", time.Minute, evicted, time.Second, 1, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.coordinator)
			defer cancel()

			runs := 0
			err := supervise(ctx, func() error {
				runs++
				time.Sleep(c.uptime)
				return c.err
			})
			assert.ErrorIs(t, err, c.want, c.name)
			assert.Equal(t, c.wantRuns, runs, c.name)
		})
	}
}
