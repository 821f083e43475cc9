package progress

import (
	"encoding/json"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/format"
)

// Display shows jobs to people. One goroutine at a time calls its methods.
type Display interface {
	// Show takes in what is new of a job.
	Show(u *coordpb.JobUpdate)
	// Stop is the last call.
	Stop()
}

// state is all that a display has been told of the present job.
type state struct {
	job     *coordpb.Job // nil before the first
	spec    job.Spec     // zero before the job starts
	step    *coordpb.JobStep
	eval    *coordpb.JobEvaluation
	cluster *coordpb.Cluster
	waiting time.Time // since when something is awaited; zero if nothing is
}

// take takes in an update. begins means that the job has just started, or is the first one seen.
func (s *state) take(u *coordpb.JobUpdate, now time.Time) (begins bool) {
	if u.Job != nil {
		if u.Job.Id != s.job.GetId() {
			*s = state{cluster: s.cluster, waiting: s.waiting}
		}
		s.job = u.Job
		if len(u.Job.Spec) > 0 && s.spec.Steps == 0 {
			// A newer coordinator's may have other fields; what is missing is not shown.
			_ = json.Unmarshal(u.Job.Spec, &s.spec)
			begins = true
		}
	}
	if n := len(u.Steps); n > 0 {
		s.step = u.Steps[n-1]
	}
	if n := len(u.Evaluations); n > 0 {
		s.eval = u.Evaluations[n-1]
	}
	if u.Cluster != nil {
		s.cluster = u.Cluster
		switch {
		case s.cluster.Waiting == "":
			s.waiting = time.Time{}
		case s.waiting.IsZero():
			s.waiting = now
		}
	}
	return begins
}

// left is the estimated time to the job's end; "" while it is not known.
func (s *state) left() string {
	if s.job.GetSecondsLeft() <= 0 {
		return ""
	}
	return format.Duration(s.job.SecondsLeft) + " left"
}
