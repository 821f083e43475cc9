//go:build !linux

package sysmem

// limits is not implemented on this platform.
func limits() []int64 { return nil }

// cgroups exist only on Linux.
func cgroups() []cgroup { return nil }

// Resident is not implemented on this platform and returns 0.
func Resident() int64 { return 0 }
