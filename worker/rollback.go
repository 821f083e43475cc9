package worker

// A committed step can be lost only through the operator, as when a backup is restored. No replica can notice
// that, so the workers are the only witnesses.

// commitMark is the latest step that a worker has seen committed.
type commitMark struct {
	job  string
	step int64
}

// sawCommitted records a committed step of a job, which is nil before the welcome.
func (s *session) sawCommitted(job *trainer, step int64) {
	if job != nil && s.checkedResume {
		s.committed = commitMark{job: job.jobID, step: max(step, s.committed.step)}
	}
}

// checkResume warns if the first generation of a session resumes before a step that an earlier session
// has seen committed. Within a session, a heartbeat may overtake the start of a generation.
func (s *session) checkResume(job *trainer, step int64) {
	if s.checkedResume {
		s.sawCommitted(job, step)
		return
	}

	seen := s.committed
	s.checkedResume = true
	s.committed = commitMark{job: job.jobID, step: step}
	switch {
	case step >= seen.step:
	case job.jobID == seen.job:
		s.Logger.Warn("the job has gone back behind a committed step, as after a recovery or a restored backup",
			"coordinator", s.addr, "committed", seen.step, "resumes_after", step)
	default:
		s.Logger.Warn("the coordinator has another job with fewer steps; this worker has not seen the last one end",
			"coordinator", s.addr, "last_job", seen.job, "committed", seen.step, "resumes_after", step)
	}
}
