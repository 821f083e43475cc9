//go:build !linux

// Package usage reports the memory and CPU usage of this process.
package usage

import "time"

// These functions are no-ops outside Linux.
func ResetPeak() {}

func PeakResident() int64 { return 0 }

func CPUTime() time.Duration { return 0 }
