package fsutil

import (
	"math"
	"syscall"
)

// Space describes a file system, in bytes.
type Space struct {
	Free int64 // Free is what an unprivileged user can still write, regardless of quotas.
	Size int64
}

// SpaceOf measures the file system that holds dir. known is false if dir does not exist, or if the
// file system reports no size, as some FUSE mounts do.
func SpaceOf(dir string) (_ Space, known bool) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil || s.Blocks == 0 {
		return Space{}, false
	}

	// Mounts of object stores report sizes that would overflow.
	bytes := func(blocks uint64) int64 { return int64(min(float64(blocks)*float64(s.Bsize), math.MaxInt64/2)) }
	return Space{Free: bytes(s.Bavail), Size: bytes(s.Blocks)}, true
}
