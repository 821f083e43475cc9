package job

import (
	"fmt"

	"github.com/dptune/dpt/coordinator/ids"
)

// logWorkload logs the length of the job. Its time is estimated only from steps that have run.
func (l *loader) logWorkload() error {
	spec := l.Spec
	epochs := spec.EpochsAt(ids.Step(spec.Steps))
	if spec.OnlyFitsHead() {
		epochs = 1
	}

	epochsText := fmt.Sprintf("%.3g", epochs)
	if epochs >= 100 { // The verb %g would use an exponent from 1000 on.
		epochsText = fmt.Sprintf("%.0f", epochs)
	}

	l.logger.Info("job length", "steps", spec.Steps, "epochs", epochsText)
	return nil
}

// EvalWorkload returns the number of evaluations of a job that runs all its steps, and the total
// number of their examples. Both include the untuned baseline and the final passes over the split.
func (j *Job) EvalWorkload() (evaluations, examples int64) {
	evaluations = j.Spec.PeriodicEvaluations()
	examples = evaluations * int64(j.Periodic.Len())
	add := func(set *EvalSet) {
		evaluations++
		examples += int64(set.Len())
	}

	if j.Untuned != nil {
		add(j.Untuned)
	}
	if j.Spec.UntunedSample > 0 {
		add(j.UntunedSample)
	}
	if j.Sampled {
		add(j.Eval)
	}
	if j.Sampled && j.Spec.EvalFirst { // The best state is compared with the initial one.
		add(j.Eval)
	}
	return evaluations, examples
}
