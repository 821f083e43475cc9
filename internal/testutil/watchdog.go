package testutil

import (
	"fmt"
	"runtime/debug"
	"sync"
	"testing"
	"time"
)

// HangLimit returns the time after which a test counts as hung. It must never end a correct test,
// so it allows for a machine that is many times slower than usual.
func HangLimit() time.Duration {
	if IsExtended() {
		return 30 * time.Minute
	}
	return 10 * time.Minute
}

// watchdogs maps each watched test to its *time.Timer.
var watchdogs sync.Map

// Watchdog ends the process with the stacks of all goroutines if the test is still running
// [HangLimit] after its last call of Watchdog. Helpers that start a cluster or a command call it,
// so that the test's waits need no deadlines. Do not call it in a synctest bubble, whose clock is
// fake.
func Watchdog(t testing.TB) { watch(t, HangLimit()) }

func watch(t testing.TB, limit time.Duration) {
	timer := time.AfterFunc(limit, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("%s hangs: it has not ended after %v", t.Name(), limit))
	})
	if previous, watched := watchdogs.Swap(t, timer); watched {
		previous.(*time.Timer).Stop()
		return
	}

	t.Cleanup(func() {
		if last, watched := watchdogs.LoadAndDelete(t); watched {
			last.(*time.Timer).Stop()
		}
	})
}
