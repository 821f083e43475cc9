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
// number of their examples. Both include the untuned baseline and the final pass over the split.
func (j *Job) EvalWorkload() (evaluations, examples int64) {
	evaluations = j.Spec.PeriodicEvaluations()
	examples = evaluations * int64(j.Periodic.Len())
	if j.Untuned != nil {
		evaluations++
		examples += int64(j.Untuned.Len())
	}
	if j.Sampled {
		evaluations++
		examples += int64(j.Eval.Len())
	}
	return evaluations, examples
}
