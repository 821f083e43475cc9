package jobprocess

import "syscall"

// executable names the running program even after an upgrade has replaced its file.
func executable() (string, error) { return "/proc/self/exe", nil }

// limitMemory limits the heap of this process, but not its read-only mappings of files.
func limitMemory(bytes int64) error { return lower(syscall.RLIMIT_DATA, uint64(bytes)) }

// lower also sets the hard limit, because Go ignores the signal of a soft limit on CPU time.
func lower(resource int, value uint64) error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(resource, &limit); err != nil {
		return err
	}
	value = min(limit.Cur, value)
	return syscall.Setrlimit(resource, &syscall.Rlimit{Cur: value, Max: value})
}
