package allreduce

import "fmt"

// Algorithm selects the communication schedule of an all-reduce. It affects the speed but not the
// result. The zero value is equivalent to AlgorithmAuto. A vector that may not fit in
// Config.MaxMessageBytes always uses the ring.
type Algorithm string

const (
	// AlgorithmAuto uses the direct algorithm for 3 to 32 members and up to 1,048,576 elements,
	// recursive doubling for other sizes and up to 32,768 elements, and the ring otherwise.
	AlgorithmAuto Algorithm = "auto"
	// AlgorithmRing passes chunks around a ring: 2(n-1) hops of 1/n of the vector.
	AlgorithmRing Algorithm = "ring"
	// AlgorithmDirect sends each chunk to the member that sums it, and the sum back: two hops of 1/n
	// of the vector, over a connection between every two members.
	AlgorithmDirect Algorithm = "direct"
	// AlgorithmDoubling uses recursive doubling: log2(n) hops of the whole vector.
	AlgorithmDoubling Algorithm = "doubling"
)

// These are the longest vectors for which AlgorithmAuto avoids the ring.
const maxDirectVector, maxDoublingVector = 1 << 20, 32 << 10

// shortSchedule returns the schedule that replaces the ring for vectors of up to limit elements.
// The limit is negative if there is none.
func (a Algorithm) shortSchedule(rank Rank, size int, c Config) (s schedule, limit int, err error) {
	switch a {
	case "", AlgorithmAuto:
		if size > 2 && size <= c.maxDirect {
			return directSchedule(rank, size), maxDirectVector, nil
		}
		return doublingSchedule(rank, size), maxDoublingVector, nil
	case AlgorithmRing:
		return schedule{}, -1, nil
	case AlgorithmDirect:
		return directSchedule(rank, size), c.MaxMessageBytes, nil
	case AlgorithmDoubling:
		return doublingSchedule(rank, size), c.MaxMessageBytes, nil
	}
	return s, 0, fmt.Errorf("got all-reduce algorithm %q, want auto, ring, direct or doubling", string(a))
}
