package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestSlowDownloadIsReportedOnce(t *testing.T) {
	for name, c := range map[string]struct{ queuedSeconds, mbit, want int }{
		"fast":           {0, 100, 0},
		"briefly queued": {10, 100, 0},
		"slow":           {0, 10, 1},
		"still queued":   {60, 100, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			calls := 0
			received := Config{SlowDownload: func(string) { calls++ }}.watchPace("t5-base", 894e6)
			for second := range 60 {
				time.Sleep(time.Second)
				if second < c.queuedSeconds {
					received(0)
				} else {
					received(c.mbit * 1e6 / 8)
				}
			}
			assert.Equal(t, c.want, calls, name)
		})
	}
}
