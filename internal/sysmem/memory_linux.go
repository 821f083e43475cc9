package sysmem

import (
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// limits returns the bytes remaining under each memory limit.
func limits() (list []int64) {
	if data, err := os.ReadFile("/proc/meminfo"); err == nil {
		if kib, ok := fieldOf(string(data), "MemAvailable:"); ok {
			list = append(list, kib<<10)
		}
	}

	// For cgroup v2, the inactive page cache counts as free, as it does in MemAvailable.
	if data, err := os.ReadFile("/proc/self/cgroup"); err == nil {
		_, group, _ := strings.Cut(string(data), "0::")
		group, _, _ = strings.Cut(group, "\n")
		for _, dir := range []string{path.Join("/sys/fs/cgroup", group), "/sys/fs/cgroup"} {
			limit, hasLimit := numberIn(path.Join(dir, "memory.max"))
			used, hasUsage := numberIn(path.Join(dir, "memory.current"))
			if !hasLimit || !hasUsage {
				continue
			}
			if stat, err := os.ReadFile(path.Join(dir, "memory.stat")); err == nil {
				if cached, ok := fieldOf(string(stat), "inactive_file"); ok {
					used -= cached
				}
			}
			list = append(list, limit-used)
		}
	}

	// The address space limit (ulimit -v) applies to mapped memory, even if it is unused.
	var r unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_AS, &r) == nil && r.Cur < 1<<62 {
		if data, err := os.ReadFile("/proc/self/statm"); err == nil {
			pages, _, _ := strings.Cut(string(data), " ")
			if n, err := strconv.ParseInt(pages, 10, 64); err == nil {
				list = append(list, int64(r.Cur)-n*int64(os.Getpagesize()))
			}
		}
	}
	return list
}

// Resident returns the resident set size in bytes, or 0 if unknown.
func Resident() int64 {
	data, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	f := strings.Fields(string(data)) // See proc(5).
	if len(f) < 2 {
		return 0
	}
	pages, _ := strconv.ParseInt(f[1], 10, 64)
	return pages * int64(os.Getpagesize())
}

// fieldOf returns the integer that follows name at the start of a line.
func fieldOf(text, name string) (int64, bool) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == name {
			n, err := strconv.ParseInt(f[1], 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}

// numberIn reads an integer from a file. It reports false for "max".
func numberIn(file string) (int64, bool) {
	data, err := os.ReadFile(file)
	if err != nil {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
	return n, err == nil
}
