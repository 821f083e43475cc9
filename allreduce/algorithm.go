package allreduce

import "fmt"

// Algorithm selects the communication schedule of an all-reduce. It affects the speed but not the
// result. The zero value is equivalent to AlgorithmAuto.
type Algorithm string

const (
	// AlgorithmAuto uses recursive doubling for up to 32,768 elements and the ring otherwise.
	AlgorithmAuto Algorithm = "auto"
	// AlgorithmRing uses reduce-scatter and all-gather: 2(n-1) hops of 1/n of the vector.
	AlgorithmRing Algorithm = "ring"
	// AlgorithmDoubling uses recursive doubling: log2(n) hops of the whole vector. A vector that
	// may not fit in Config.MaxMessageBytes falls back to the ring.
	AlgorithmDoubling Algorithm = "doubling"
)

// validate returns an error if a is not a known algorithm.
func (a Algorithm) validate() error {
	switch a {
	case "", AlgorithmAuto, AlgorithmRing, AlgorithmDoubling:
		return nil
	}
	return fmt.Errorf("got all-reduce algorithm %q, want auto, ring or doubling", string(a))
}

// SetAlgorithm selects the algorithm of subsequent calls to [Ring.AllReduce]. All members must
// select the same one. An unknown algorithm makes those calls fail.
func (r *Ring) SetAlgorithm(a Algorithm) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.algorithm = a
}
