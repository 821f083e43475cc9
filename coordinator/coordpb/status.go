package coordpb

// These are the values of [Job.Status].
const (
	// StatusPending means that the job has not started: its coordinator is loading it, or its sweep has
	// not reached it.
	StatusPending  = "pending"
	StatusRunning  = "running"
	StatusFinished = "finished"
	StatusFailed   = "failed"
)

// HasEnded reports whether the job has finished or failed.
func (j *Job) HasEnded() bool {
	return j.GetStatus() == StatusFinished || j.GetStatus() == StatusFailed
}
