// Package sysmem reports how much memory the process can allocate.
package sysmem

import (
	"fmt"
	"math"
	"os"
	"runtime/debug"
)

// minLimit is an allocation size that is always allowed, because memory pressure is often
// transient.
const minLimit = 1 << 30

// Check returns an error if need bytes exceed Limit.
func Check(need int64) error {
	if 0 <= need && need <= minLimit {
		return nil // Reading the limits would take longer than reading most files.
	}
	if free := Available(); need < 0 || need > free {
		return fmt.Errorf("it needs %.1f GB of memory, but only %.1f GB are available",
			float64(uint64(need))/1e9, float64(free)/1e9)
	}
	return nil
}

// Limit returns the number of bytes that a new operation may allocate.
func Limit() int64 { return max(Available(), minLimit) }

// Available returns the bytes that this process can still allocate under the system, cgroup and
// address space limits, or math.MaxInt64 if none is known. On macOS, it is the physical memory.
func Available() int64 {
	free := int64(math.MaxInt64)
	for _, limit := range limits() {
		free = min(free, max(0, limit))
	}
	return free
}

// cgroup holds the memory of a control group, in bytes.
type cgroup struct{ limit, used int64 }

// LimitHeap makes the garbage collector keep the process within three quarters of its container's
// memory, unless GOMEMLIMIT is set. By default, the heap doubles whatever that limit is.
func LimitHeap() { limitHeap(cgroups()) }

func limitHeap(groups []cgroup) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	for _, group := range groups {
		current := debug.SetMemoryLimit(-1)
		debug.SetMemoryLimit(min(current, group.limit/4*3))
	}
}
