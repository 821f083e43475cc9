// Package atomictime stores times atomically with their monotonic clock readings. A Unix time has
// none, so a timeout that is measured from one would expire when the system clock is set forward.
package atomictime

import (
	"sync/atomic"
	"time"
)

// Time is an atomic [time.Time]. The zero value holds the zero time.
type Time struct{ value atomic.Pointer[time.Time] }

// Store sets the time.
func (t *Time) Store(at time.Time) { t.value.Store(&at) }

// Load returns the time that was stored last.
func (t *Time) Load() time.Time {
	if at := t.value.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
