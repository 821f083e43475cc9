//go:build !linux && !darwin

package sysmem

// limits is not implemented on this platform.
func limits() []int64 { return nil }
