package job

import (
	"fmt"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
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

// SpecOfShape returns the part of the spec that determines a job's cost, for a model without
// weights and training examples like those of sample. A linear head has two classes.
func SpecOfShape(s Settings, base adapter.Base, sample []nn.Pair) (Spec, error) {
	train := training{decoderOnly: base.DecoderOnly, linearHead: s.Head == HeadLinear, sampled: sample}
	var classes *adapter.Classes
	if train.linearHead {
		classes = &adapter.Classes{Counts: []int{100, 100}, Examples: 200, FeatureScale: 1}
		s.FitHead = false // The fit is one step, with a cost of its own.
	}

	a, err := s.Build(base, classes, s.LR)
	if err != nil {
		return Spec{}, err
	}
	return Spec{
		Parameters:      a.Size(),
		BatchSize:       s.BatchSize,
		MicroBatch:      train.microBatch(s, base),
		RoundsGradients: s.RoundsGradients,
		MuonParameters:  s.MuonParams(a.Groups(s.LR)),
	}, nil
}
