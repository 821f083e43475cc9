package testutil

import "testing"

// Allocations returns how many times a repeated call of f allocates.
//
// [testing.AllocsPerRun] also counts the runtime's own allocations, which come at random: it starts
// threads, and caches the results of type assertions. Those soon stop, whereas the allocations of f
// recur, so this is the lowest of several measurements.
func Allocations(f func()) int {
	const measurements, runs = 5, 5
	lowest := testing.AllocsPerRun(runs, f)
	for i := 1; i < measurements && lowest > 0; i++ {
		lowest = min(lowest, testing.AllocsPerRun(runs, f))
	}
	return int(lowest)
}
