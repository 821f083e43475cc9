// Package policy defines how a standalone coordinator differs from a queue. Both queue, load,
// start, resume and record a job with the same code.
package policy

import "path/filepath"

// Policy holds the differences. The zero value is that of a queue.
type Policy struct {
	// OwnJob is set if the only job comes from each replica's own settings instead of from clients.
	// Everyone who can see that job may then see its data.
	OwnJob bool
	// StopsOnFailure makes a failure that may be transient stop the replica, which a scheduler or
	// the user restarts. Otherwise the job is blocked and retried, so that the others can run.
	StopsOnFailure bool
	// Exits is set if the replicas and the workers exit when the job has ended.
	Exits bool
}

// Standalone is the policy of a coordinator without a queue.
var Standalone = Policy{OwnJob: true, StopsOnFailure: true, Exits: true}

// OutputDir returns the directory of the named job, given the coordinator's output directory.
func (p Policy) OutputDir(out, name string) string {
	if p.OwnJob {
		return out
	}
	return filepath.Join(out, name)
}
