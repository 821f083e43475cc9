package sysmem

import "golang.org/x/sys/unix"

// limits returns the size of the physical memory. macOS compresses and swaps the memory of other
// processes on demand, so the number of free pages would understate what a process can allocate.
func limits() []int64 {
	size, err := unix.SysctlUint64("hw.memsize")
	if err != nil {
		return nil
	}
	return []int64{int64(size)}
}
