package coordpb

// Progress returns the number of steps that have been computed, whether or not they are committed.
func (j *Job) Progress() int64 { return max(j.GetStep(), j.GetComputed().GetStep()) }
