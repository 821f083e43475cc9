package worker

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestHeartbeatsOf(t *testing.T) {
	const hour = 3_600_000
	for _, tt := range []struct {
		intervalMs, timeoutMs int64
		interval, timeout     time.Duration
		want                  string // A substring of the expected error.
	}{
		{1000, 7000, time.Second, 7 * time.Second, ""},
		{1000, 1001, time.Second, 1001 * time.Millisecond, ""},
		{hour, 5 * hour, time.Hour, 5 * time.Hour, ""},
		{400, 0, 400 * time.Millisecond, 2 * time.Second, ""},
		{0, 0, time.Second, 5 * time.Second, ""},
		{-1, 0, time.Second, 5 * time.Second, ""},
		{0, 2000, time.Second, 2 * time.Second, ""},
		{hour + 1, 0, 0, 0, "heartbeats every 3600001 ms, want at most 3600000"},
		{math.MaxInt64, 0, 0, 0, "heartbeats every"},
		{1000, 1000, 0, 0, "heartbeat timeout of 1000 ms, want more than the interval of 1000 ms and at most 18000000"},
		{1000, -1, 0, 0, "heartbeat timeout of -1 ms"},
		{1000, math.MinInt64, 0, 0, "heartbeat timeout of"},
		{1000, 5*hour + 1, 0, 0, "heartbeat timeout of 18000001 ms"},
		{1000, math.MaxInt64, 0, 0, "heartbeat timeout of"},
	} {
		welcome := &coordpb.Welcome{HeartbeatIntervalMs: tt.intervalMs, HeartbeatTimeoutMs: tt.timeoutMs}
		idle := &coordpb.Idle{HeartbeatIntervalMs: tt.intervalMs, HeartbeatTimeoutMs: tt.timeoutMs}
		for name, get := range map[string]func() (time.Duration, time.Duration, error){
			"welcome": func() (time.Duration, time.Duration, error) { return heartbeatsOf(welcome, nil) },
			"idle":    func() (time.Duration, time.Duration, error) { return heartbeatsOf(nil, idle) },
		} {
			what := fmt.Sprintf("%s of %d and %d ms", name, tt.intervalMs, tt.timeoutMs)
			interval, timeout, err := get()
			if tt.want != "" {
				assert.ErrorContains(t, err, tt.want, what)
				continue
			}

			assert.NoError(t, err, what)
			assert.Equal(t, tt.interval, interval, what)
			assert.Equal(t, tt.timeout, timeout, what)
		}
	}
}
