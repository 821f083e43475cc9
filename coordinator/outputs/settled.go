package outputs

import "sync"

// Settled is the set of jobs for which this replica will write no more outputs. It is safe for
// concurrent use, and the zero value is empty.
type Settled struct{ ids sync.Map }

// Add adds jobs to the set.
func (s *Settled) Add(jobIDs ...string) {
	for _, id := range jobIDs {
		s.ids.Store(id, true)
	}
}

// Has reports whether a job is in the set.
func (s *Settled) Has(jobID string) bool {
	_, found := s.ids.Load(jobID)
	return found
}
