package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/stage"
)

func TestLoadWatchdog(t *testing.T) {
	for _, c := range []struct {
		name                  string
		waitTimeout, interval time.Duration // interval is the time between advances.
		want                  error
	}{
		{"slow", 2 * time.Minute, 90 * time.Second, nil},
		{"hung", 2 * time.Minute, 3 * time.Minute, ErrLoadHung},
		{"one slow read with a short limit", time.Second, 45 * time.Second, nil},
		{"hung with a short limit", time.Second, 90 * time.Second, ErrLoadHung},
		{"no limit", 0, time.Hour, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			var w LoadWatchdog
			defer w.Stop()

			var err error
			for elapsed := time.Duration(0); elapsed < 3*c.interval && err == nil; elapsed += time.Second {
				if elapsed%c.interval == 0 {
					stage.Advance()
				}
				err = w.Check(c.waitTimeout)
				time.Sleep(time.Second)
			}
			assert.ErrorIs(t, err, c.want, c.name)
		})
	}
}
