//go:build !linux

package sysmem

// limits are not known here.
func limits() []int64 { return nil }

// Resident is not known here.
func Resident() int64 { return 0 }
