package sysmem

import (
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// limits are the bytes that each bound on this process's memory leaves.
func limits() (list []int64) {
	if data, err := os.ReadFile("/proc/meminfo"); err == nil {
		if kib, ok := fieldOf(string(data), "MemAvailable:"); ok {
			list = append(list, kib<<10)
		}
	}

	// The control group of cgroup v2: its page cache counts as free, as in MemAvailable.
	if data, err := os.ReadFile("/proc/self/cgroup"); err == nil {
		_, group, _ := strings.Cut(string(data), "0::")
		group, _, _ = strings.Cut(group, "\n")
		for _, dir := range []string{path.Join("/sys/fs/cgroup", group), "/sys/fs/cgroup"} {
			limit, ok := numberIn(path.Join(dir, "memory.max"))
			used, there := numberIn(path.Join(dir, "memory.current"))
			if !ok || !there {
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

	// The address space (ulimit -v). Go maps more of it than it uses.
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

// Resident is how many bytes of this process are resident; 0 where that is not known.
func Resident() int64 {
	data, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	f := strings.Fields(string(data)) // of proc(5): size, resident, ...
	if len(f) < 2 {
		return 0
	}
	pages, _ := strconv.ParseInt(f[1], 10, 64)
	return pages * int64(os.Getpagesize())
}

// fieldOf is the number after a name in lines of names and numbers.
func fieldOf(text, name string) (int64, bool) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == name {
			n, err := strconv.ParseInt(f[1], 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}

// numberIn is the number in a file; a limit of "max" is none.
func numberIn(file string) (int64, bool) {
	data, err := os.ReadFile(file)
	if err != nil {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
	return n, err == nil
}
