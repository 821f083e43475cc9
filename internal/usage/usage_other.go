//go:build !linux

// Package usage tells what memory and time this process has taken.
package usage

import "time"

// ResetPeak, PeakResident and CPUTime measure nothing outside Linux.
func ResetPeak() {}

func PeakResident() int64 { return 0 }

func CPUTime() time.Duration { return 0 }
