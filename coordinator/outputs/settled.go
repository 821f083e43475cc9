package outputs

import "sync"

// Settled is the set of jobs for which this replica will write no more outputs. It is safe for
// concurrent use, and the zero value is empty.
type Settled struct {
	mu  sync.Mutex
	ids map[string]bool
}

// Add adds jobs to the set.
func (s *Settled) Add(jobIDs ...string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil {
		s.ids = map[string]bool{}
	}
	for _, id := range jobIDs {
		s.ids[id] = true
	}
}

// Has reports whether a job is in the set.
func (s *Settled) Has(jobID string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ids[jobID]
}
