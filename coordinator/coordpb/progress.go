package coordpb

import "encoding/json"

// Progress returns the number of steps that have been computed, whether or not they are committed.
func (j *Job) Progress() int64 { return max(j.GetStep(), j.GetComputed().GetStep()) }

// IsFit reports whether the given step is the fit of the head.
func (j *Job) IsFit(step int64) bool { return j.GetFitsHead() && step == 1 }

// OnlyFitsHead reports whether the fit of the head is the job's only step.
func (j *Job) OnlyFitsHead() bool { return j.IsFit(j.GetTotalSteps()) }

// MetricValues returns the metrics by name, such as "accuracy", in percent.
func (x *JobEvaluation) MetricValues() (values map[string]float64, err error) {
	err = json.Unmarshal(x.GetMetrics(), &values)
	return values, err
}
