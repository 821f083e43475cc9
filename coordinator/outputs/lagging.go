package outputs

import (
	"math"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/run"
)

// A follower's state can be older than its files: after a restart it has only its snapshot, and with an
// empty state directory it passes through the whole log again. Writing that state would discard committed
// steps and the best adapter, so the follower waits. Only a leader knows that later steps are lost, as after
// a recovery.

// lastWritten returns the last step that dir has of a job.
func lastWritten(dir, jobID string) ids.Step {
	f, _ := run.Open(dir) // Opening the writer reports an error.
	if f == nil || ids.OriginalID(f.JobID) != ids.OriginalID(jobID) {
		return 0
	}
	lines, _ := Steps(dir, f.Step, math.MaxInt64, 2) // The writer discards corrupt lines.
	if len(lines) == 0 {
		return ids.Step(f.Step)
	}
	return lines[len(lines)-1].Step
}

// hasReachedFiles reports whether a follower's state is at least as new as its files, or never will be.
func (r *recorder) hasReachedFiles(s jobState, replayed bool) bool {
	over := s.status != fsm.Running
	if s.step < r.written {
		return replayed && over
	}
	return replayed || over // The rest of the log may have an evaluation of the same step.
}

// lastValidStep returns the last step whose line can stay. After a recovery, the steps that were lost
// have other results if workers of another numerics class have repeated them.
func (r *recorder) lastValidStep(s jobState) ids.Step {
	if len(s.recent) == 0 || r.written == 0 {
		return s.step
	}

	first := s.recent[0].Step
	lines, _ := Steps(r.opts.Dir, int64(first)-1, int64(s.step), len(s.recent))
	for _, l := range lines {
		if i := int(l.Step - first); i >= 0 && i < len(s.recent) && s.recent[i].StateDigest != l.StateDigest {
			return l.Step - 1
		}
	}
	return s.step
}
