package job

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/nn"
)

// These are the nominal FLOP per second of one worker. They give only the order of magnitude.
const (
	// cpuCoreRate was measured with T5-Small and T5-Base on one AVX2 core, in float32.
	cpuCoreRate = 100e9
	// a100Rate is an estimate for T5-Large in bfloat16. It has not been measured. It corresponds to the
	// projection in BENCHMARKS.md: about 20 µs per token.
	a100Rate = 90e12
)

// longJobSeconds is the time on one CPU core from which a job says how to shorten it.
const longJobSeconds = 1200

// logWorkload logs the length and the estimated time of the job, so that its user can stop it
// before any worker starts.
func (l *loader) logWorkload() error {
	spec := l.Spec
	flop := l.trainingFLOP() + l.evaluationFLOP()
	epochs := spec.EpochsAt(ids.Step(spec.Steps))
	if spec.OnlyFitsHead() {
		epochs = 1
	}

	epochsText := fmt.Sprintf("%.3g", epochs)
	if epochs >= 100 { // The verb %g would use an exponent from 1000 on.
		epochsText = fmt.Sprintf("%.0f", epochs)
	}

	attrs := []any{"steps", spec.Steps, "epochs", epochsText, "one_cpu_core", format.Duration(flop / cpuCoreRate)}
	isLong := flop/cpuCoreRate >= longJobSeconds
	if isLong {
		attrs = append(attrs, "one_a100_bf16", format.Duration(flop/a100Rate))
	}
	l.logger.Info("length and estimated time", attrs...)

	switch {
	case !isLong:
	case spec.OnlyFitsHead():
		l.logger.Info("this is a long job; add workers or GPUs, or use fewer examples with --shots")
	case spec.Patience > 0:
		l.logger.Info("this is a long job unless it stops early; add workers, or set --epochs or --steps")
	default:
		l.logger.Info("this is a long job; add workers or GPUs, or shorten it with --epochs or --steps")
	}
	return nil
}

// trainingFLOP estimates the work of all steps from an evenly spaced sample of the examples.
func (l *loader) trainingFLOP() float64 {
	spec := l.Spec
	trained := float64(min(spec.BatchSize, spec.TrainExamples)) * float64(spec.Steps)
	fitted := float64(spec.FitExamples()) / 2 // The fit has no backward pass.
	return l.flopPerExample(l.train.sample()) * (trained + fitted)
}

// evaluationFLOP estimates the work of all evaluations. It assumes that their examples resemble
// those of the training set.
func (l *loader) evaluationFLOP() float64 {
	_, examples := l.EvalWorkload()
	if examples == 0 {
		return 0
	}

	choices, maxNew := l.Eval.Objective(0).Request()
	ranked := slices.Concat(choices...)
	var pairs []nn.Pair
	for _, pair := range l.train.sample() {
		switch {
		case len(ranked) > 0:
			pair.Target = ranked
		case maxNew > 0: // The target is scored, and a text of about its length is generated.
			pair.Target = slices.Repeat(pair.Target, 2)
		}
		pairs = append(pairs, pair)
	}

	return l.flopPerExample(pairs) * float64(examples) / 2 // An evaluation has no backward pass.
}

// flopPerExample returns the mean work of the forward and the backward pass over one of the pairs.
func (l *loader) flopPerExample(pairs []nn.Pair) float64 {
	return l.arch.StepFLOPs(l.settings.VirtualTokens(), pairs) / float64(len(pairs))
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
