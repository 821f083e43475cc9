package rundir

import (
	"slices"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/outputs"
)

// MaxEvents is the number of its latest events that a job keeps.
const MaxEvents = fsm.MaxEvents

// History holds what a job's updates have reported, in bounded memory.
type History struct {
	Job         *coordpb.Job
	Steps       []*coordpb.JobStep // Steps is thinned as the job proceeds.
	Evaluations []*coordpb.JobEvaluation
	Events      []*coordpb.ClusterEvent
}

// Add merges an update. It changes no list in place, so earlier copies of h stay valid.
func (h *History) Add(u *coordpb.JobUpdate) {
	if u.Job != nil {
		if u.Job.Id != h.Job.GetId() {
			*h = History{}
		}
		h.Job = u.Job
	}

	if len(h.Steps) > 2*defaultPoints {
		h.Steps = outputs.Thin(h.Steps, defaultPoints)
	}
	h.Steps = append(h.Steps, u.Steps...)
	h.Evaluations = MergeEvaluations(h.Evaluations, u)
	h.Events = append(h.Events, u.Events...)
	h.Events = h.Events[max(0, len(h.Events)-MaxEvents):]
}

// MergeEvaluations adds those of an update to a list. A stream sends each evaluation once, so only the
// job's best one tells that all rows have replaced a sample.
func MergeEvaluations(list []*coordpb.JobEvaluation, u *coordpb.JobUpdate) []*coordpb.JobEvaluation {
	list = append(list, u.Evaluations...)
	best := u.Job.GetBest()
	isOutdated := func(e *coordpb.JobEvaluation) bool {
		return best != nil && e.Step == best.Step && e.Examples != best.Examples
	}
	if i := slices.IndexFunc(list, isOutdated); i >= 0 {
		list = slices.Clone(list)
		list[i] = best
	}
	return list
}

// StepsIn returns the steps in (after, through]. A through of zero has no limit.
func (h *History) StepsIn(after, through int64) []*coordpb.JobStep {
	outside := func(s *coordpb.JobStep) bool { return s.Step <= after || through > 0 && s.Step > through }
	return slices.DeleteFunc(slices.Clone(h.Steps), outside)
}

// EventsAfter returns the events after a Unix time in nanoseconds.
func (h *History) EventsAfter(time int64) []*coordpb.ClusterEvent {
	return slices.DeleteFunc(slices.Clone(h.Events), func(e *coordpb.ClusterEvent) bool { return e.Time <= time })
}
