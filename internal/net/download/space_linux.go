package download

import (
	"math"

	"golang.org/x/sys/unix"
)

// freeSpace returns the bytes available in dir, or -1 if unknown.
func freeSpace(dir string) int64 {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil || s.Blocks == 0 {
		return -1
	}
	free := float64(s.Bavail) * float64(s.Bsize)
	return int64(min(free, math.MaxInt64/2))
}
