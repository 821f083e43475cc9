//go:build !linux

package sysmem

// These functions are no-ops outside Linux.
func ResetPeak() {}

func PeakResident() int64 { return 0 }
