package sysmem

import (
	"fmt"
	"math"

	"github.com/dptune/dpt/internal/redact"
)

// minLimit is what may be begun however little memory is free: it makes no difference, and others may
// be about to give theirs back.
const minLimit = 1 << 30

// Check refuses to begin what needs more memory, in bytes, than is free. The operating system
// would end the process.
func Check(need int64) error {
	if free := Available(); need < 0 || need > max(free, minLimit) {
		return redact.SafeError(fmt.Sprintf("it needs %.1f GB of memory, want at most the %.1f GB that are free",
			float64(uint64(need))/1e9, float64(free)/1e9))
	}
	return nil
}

// Limit is how much memory, in bytes, something may take that begins now.
func Limit() int64 { return max(Available(), minLimit) }

// Available is how many bytes this process can still allocate: what the machine has left, the
// process's control group, and its limit on address space. Where none of them is known it is
// math.MaxInt64.
func Available() int64 {
	free := int64(math.MaxInt64)
	for _, limit := range limits() {
		free = min(free, max(0, limit))
	}
	return free
}
