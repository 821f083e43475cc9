package allreduce

import "fmt"

// Algorithm selects the communication schedule of an all-reduce. It affects the speed but not the
// result. The zero value is equivalent to AlgorithmRing. A chunk that may not fit in
// Config.MaxMessageBytes always uses the ring.
type Algorithm string

const (
	// AlgorithmRing passes chunks around a ring: 2(n-1) hops of 1/n of the vector.
	AlgorithmRing Algorithm = "ring"
	// AlgorithmDirect sends each chunk to the member that sums it, and the sum back: two hops of 1/n
	// of the vector, over a connection between every two members.
	AlgorithmDirect Algorithm = "direct"
)

// directPlan returns the direct schedule if a selects it, and otherwise an empty one.
func (a Algorithm) directPlan(rank Rank, size int) (schedule, error) {
	switch a {
	case "", AlgorithmRing:
		return schedule{}, nil
	case AlgorithmDirect:
		return directSchedule(rank, size), nil
	}
	return schedule{}, fmt.Errorf("got all-reduce algorithm %q, want ring or direct", string(a))
}

// Algorithm returns the algorithm that the latest all-reduce ran, or "" before the first.
func (g *Group) Algorithm() Algorithm {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.ran
}
