//go:build !linux

package sysmem

// cgroups exist only on Linux.
func cgroups() []cgroup { return nil }

// Resident is not implemented on this platform and returns 0.
func Resident() int64 { return 0 }
