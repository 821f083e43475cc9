package job

import (
	"fmt"

	"github.com/dptune/dpt/internal/format"
)

// These are the nominal FLOP per second of one worker. They give only the order of magnitude.
const (
	// cpuCoreRate was measured with T5-Small and T5-Base on one AVX2 core, in float32.
	cpuCoreRate = 100e9
	// a100Rate is an estimate for T5-Large in bfloat16. It has not been measured. It corresponds to the
	// projection in BENCHMARKS.md: about 20 µs per token.
	a100Rate = 90e12
)

// longJobSeconds is the time on one CPU core from which a job logs its size.
const longJobSeconds = 3600

// logWorkload logs the steps and the estimated time of a long job, so that its user can stop it
// before any worker starts.
func (l *loader) logWorkload() error {
	flop := l.trainingFLOP()
	if flop/cpuCoreRate < longJobSeconds {
		return nil
	}

	l.logger.Info("this is a long job; the times are rough estimates, and the speedup from more workers is sublinear",
		"steps", l.Spec.Steps,
		"epochs", fmt.Sprintf("%.3g", float64(l.Spec.Steps)/float64(l.Spec.StepsPerEpoch)),
		"one_cpu_core", format.Duration(flop/cpuCoreRate),
		"one_a100_bf16", format.Duration(flop/a100Rate))
	return nil
}

// trainingFLOP estimates the work of all gradient steps from an evenly spaced sample of the
// examples.
func (l *loader) trainingFLOP() float64 {
	pairs := l.train.sample()
	perExample := l.arch.StepFLOPs(l.settings.VirtualTokens(), pairs) / float64(len(pairs))
	return perExample * float64(l.Spec.BatchSize) * float64(l.Spec.Steps)
}
