package job

import (
	"fmt"

	"github.com/dptune/dpt/dataset"
)

// This file exports internals to package job_test.

// TrainExamples are the examples that the job's plans choose from.
func (j *Job) TrainExamples() (all []dataset.Example) {
	for i := range j.Spec.TrainExamples {
		e, _ := j.planner.example(i)
		all = append(all, e)
	}
	return all
}

// All returns the examples before tokenization.
func (s *EvalSet) All() []dataset.Example { return s.examples }

// Labels returns the labels used for initialization.
func (j *Job) Labels() ([]string, error) { return j.labels() }

// SetFreeMemory makes loading refuse files that need more than the given number of bytes, until the
// caller runs the returned function.
func SetFreeMemory(free int64) (reset func()) {
	before := checkMemory
	checkMemory = func(need int64) error {
		if need > free {
			return fmt.Errorf("it needs %d bytes", need)
		}
		return nil
	}
	return func() { checkMemory = before }
}
