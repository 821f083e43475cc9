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

	for _, group := range cgroups() {
		list = append(list, group.limit-group.used)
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

// cgroups returns the memory cgroups of this process and their ancestors, if they have a limit.
func cgroups() []cgroup {
	groups, _ := os.ReadFile("/proc/self/cgroup")
	return readCgroups("/sys/fs/cgroup", string(groups))
}

// readCgroups implements cgroups. The inactive page cache counts as free, as in MemAvailable.
func readCgroups(mount, groups string) (list []cgroup) {
	for _, version := range []struct{ prefix, dir, limit, usage, cache string }{
		{"0::", "", "memory.max", "memory.current", "inactive_file"},
		{":memory:", "memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"},
	} {
		_, group, _ := strings.Cut(groups, version.prefix)
		group, _, _ = strings.Cut(group, "\n")
		for group = path.Clean("/" + group); ; group = path.Dir(group) {
			dir := path.Join(mount, version.dir, group)
			limit, hasLimit := numberIn(path.Join(dir, version.limit))
			used, hasUsage := numberIn(path.Join(dir, version.usage))
			if hasLimit && hasUsage {
				stat, _ := os.ReadFile(path.Join(dir, "memory.stat"))
				cached, _ := fieldOf(string(stat), version.cache)
				list = append(list, cgroup{limit: limit, used: max(0, used-cached)})
			}
			if group == "/" {
				break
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
