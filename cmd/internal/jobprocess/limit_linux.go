package jobprocess

import "syscall"

// executable names the running program even after an upgrade has replaced its file.
func executable() (string, error) { return "/proc/self/exe", nil }

// limitMemory limits the heap, but not read-only mappings of model files.
func limitMemory(bytes int64) error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_DATA, &limit); err != nil {
		return err
	}
	limit.Cur = min(limit.Cur, uint64(bytes))
	return syscall.Setrlimit(syscall.RLIMIT_DATA, &limit)
}
