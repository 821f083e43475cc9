package subprocess

import (
	"fmt"
	"os"
	"syscall"
)

// Executable names the running program even after an upgrade has replaced its file.
func Executable() (string, error) { return "/proc/self/exe", nil }

// LimitMemory limits the heap of this process, but not its read-only mappings of files.
func LimitMemory(bytes int64) error { return lower(syscall.RLIMIT_DATA, uint64(bytes)) }

// LimitRemaining lets this process allocate about bytes more, and run for about seconds of CPU time
// more.
func LimitRemaining(bytes, seconds int64) error {
	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return err
	}

	var skip, pages int64 // The sixth field counts the pages of data and stack.
	if _, err := fmt.Sscan(string(statm), &skip, &skip, &skip, &skip, &skip, &pages); err != nil {
		return err
	}

	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		return err
	}
	if err := LimitMemory(pages*int64(os.Getpagesize()) + bytes); err != nil {
		return err
	}

	usedSeconds := (used.Utime.Nano() + used.Stime.Nano()) / 1e9
	return lower(syscall.RLIMIT_CPU, uint64(usedSeconds+seconds))
}

// lower also sets the hard limit, because Go ignores the signal of a soft limit on CPU time.
func lower(resource int, value uint64) error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(resource, &limit); err != nil {
		return err
	}
	value = min(limit.Cur, value)
	return syscall.Setrlimit(resource, &syscall.Rlimit{Cur: value, Max: value})
}
