//go:build !linux

// Package usage reports the memory usage of this process.
package usage

// These functions are no-ops outside Linux.
func ResetPeak() {}

func PeakResident() int64 { return 0 }
