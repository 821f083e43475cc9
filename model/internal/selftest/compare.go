package selftest

import (
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/internal/kernels"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// Check is the outcome of one comparison.
type Check struct {
	Subject string // Subject is what was compared, such as "gradient".
	Detail  string
	Passed  bool
	// Accumulated is set if the compared values include the rounding errors of the whole model.
	Accumulated bool
}

// Traced is a model whose ops can be observed. Wrap its engine, load the model, and then set Model.
type Traced struct {
	Model  *nn.Model
	tracer *tracer
}

// Wrap returns the engine into which the model must be loaded. e must be an [engine.Trainer].
func (t *Traced) Wrap(e engine.Engine) engine.Engine {
	t.tracer = &tracer{Trainer: e.(engine.Trainer)}
	return t.tracer
}

// Compare runs a workload on one model in two engines, first op by op and then as a whole. If an engine
// fails, it returns the checks so far and the error.
func Compare(device, reference *Traced, w *Workload, bounds Bounds) ([]Check, error) {
	// The models issue the same ops only if they split a batch into the same passes.
	reference.Model.SetMaxElems(device.Model.MaxElems())

	var stepwise, got, want outcome
	ops := lockstep{device: device.tracer, reference: reference.tracer, bounds: bounds}
	err := ops.run(
		func() error { return w.run(device, &stepwise) },
		func() error { return w.run(reference, new(outcome)) })

	var checks []Check
	for _, fault := range ops.faults {
		checks = append(checks, Check{Subject: "ops", Detail: fault})
	}
	if err != nil || len(checks) > 0 {
		return checks, err // Any other difference would only be a consequence.
	}
	checks = append(checks, Check{Subject: "ops", Passed: true, Detail: fmt.Sprintf(
		"%d results match the CPU's; the largest error is %.0f%% of its bound", ops.results, 100*ops.largest)})

	if err := w.run(device, &got); err != nil {
		return checks, fmt.Errorf("repeat without waiting after each op: %w", err)
	}
	if err := w.run(reference, &want); err != nil {
		return checks, fmt.Errorf("compute the reference: %w", err)
	}

	checks = append(checks,
		checkRepetition(stepwise, got),
		checkError("loss", relativeError(got.losses, want.losses), bounds.Loss),
		checkGradient(got.gradient, want.gradient, bounds))
	if len(want.tokens) > 0 {
		checks = append(checks, checkDecoding(got, want, bounds.Logits))
	}
	if e, ok := device.tracer.Trainer.(Summer); ok {
		check := Check{Subject: "sum", Detail: "the sum is bitwise identical to the CPU's", Passed: true}
		if err := CheckSum(e, w.dim); err != nil {
			check = Check{Subject: "sum", Detail: err.Error()}
		}
		checks = append(checks, check)
	}
	return checks, nil
}

// checkRepetition extends the comparison of the ops to an ordinary run, which neither waits after each
// op nor initializes its tensors.
func checkRepetition(first, second outcome) Check {
	var differing string
	switch {
	case !slices.Equal(first.losses, second.losses):
		differing = "forward pass"
	case !slices.Equal(first.gradient, second.gradient):
		differing = "backward pass"
	case !slices.Equal(first.logits, second.logits):
		differing = "decoding"
	default:
		return Check{Subject: "repetition", Detail: "a second run is bitwise identical", Passed: true}
	}
	return Check{Subject: "repetition", Detail: fmt.Sprintf(
		"the %s differs in a second run, which suggests a race, uninitialized memory or faulty hardware", differing)}
}

func checkError(subject string, got, bound float64) Check {
	detail := fmt.Sprintf("relative error %.2g, bound %g", got, bound)
	return Check{Subject: subject, Detail: detail, Passed: got <= bound, Accumulated: true}
}

func checkGradient(got, want []float32, bounds Bounds) Check {
	check := checkError("gradient", relativeError(got, want), bounds.Gradient)
	ratio := math.Sqrt(kernels.Host.SumSquares(got) / kernels.Host.SumSquares(want))
	check.Detail += fmt.Sprintf("; %.3g times the CPU's norm, bound 1 ± %g", ratio, bounds.GradientNorm)
	check.Passed = check.Passed && math.Abs(ratio-1) <= bounds.GradientNorm
	return check
}

// checkDecoding judges the logits, because rounding may decide between two tokens that nearly tie.
func checkDecoding(got, want outcome, bound float64) Check {
	equal := 0
	for i, token := range want.tokens {
		if got.tokens[i] == token {
			equal++
		}
	}
	check := checkError("decoding", relativeError(got.logits, want.logits), bound)
	check.Detail += fmt.Sprintf("; %d of %d tokens are the CPU's", equal, len(want.tokens))
	return check
}
