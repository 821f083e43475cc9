package testutil

import (
	"os"
	"os/signal"
	"testing"
)

// interruptsIgnored is read at the start. After [signal.Stop], the signal is ignored again, but
// [signal.Ignored] no longer says so.
var interruptsIgnored = signal.Ignored(os.Interrupt)

// DefaultInterrupts lets the test's subprocesses die of SIGINT, as they do in a terminal. If the tests
// run in the background of a script, they would otherwise inherit that the signal is ignored.
func DefaultInterrupts(t testing.TB) {
	t.Helper()
	if interruptsIgnored {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt) // A handler is not inherited.
	}
}
