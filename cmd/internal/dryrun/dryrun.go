// Package dryrun estimates a job's time and memory by running a sample of its batches.
package dryrun

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/tiny"
)

// Estimate is a job's projected cost on this machine.
type Estimate struct {
	Spec         job.Spec
	Engine       string
	Steps        int64
	StepTime     time.Duration // StepTime is the mean duration of a step.
	Evaluations  int64
	EvalExamples int64         // EvalExamples counts the examples of all evaluations.
	EvalTime     time.Duration // EvalTime is one evaluation of the initial adapter on the whole split.
	Memory       int64         // Memory is the peak RSS in bytes, or 0 if unknown.
}

// Training returns the total duration of all steps.
func (e *Estimate) Training() time.Duration { return time.Duration(e.Steps) * e.StepTime }

// Evaluating returns the total duration of all evaluations.
func (e *Estimate) Evaluating() time.Duration {
	return e.EvalTime / time.Duration(max(1, e.Spec.EvalExamples)) * time.Duration(e.EvalExamples)
}

// Run loads the job and times training and evaluation, each for about measure and for at least one
// batch.
func Run(
	ctx context.Context, s job.Settings, options model.Options, measure time.Duration, logger *slog.Logger,
) (*Estimate, error) {
	if s.FineTunes() {
		return nil, errors.New("--dry-run does not support --method ft; time a short run with --steps instead")
	}

	j, err := job.Load(s, logger)
	if err != nil {
		return nil, fault.Permanent(err)
	}

	sysmem.ResetPeak()
	b, err := model.Load(tiny.Opener(s.Model), options)
	if err != nil {
		return nil, err
	}
	defer b.Close()

	w, err := j.Adapter.Weights(j.Initial.Params)
	if err != nil {
		return nil, err
	}

	e := &Estimate{Spec: j.Spec, Engine: b.EngineName(), Steps: j.Spec.Steps}
	e.StepTime, err = measureSteps(ctx, j, b, w, measure)
	if err != nil {
		return nil, err
	}

	e.Evaluations, e.EvalExamples = j.EvalWorkload()
	if e.Evaluations > 0 {
		e.EvalTime, err = measureEvaluation(ctx, j, b, w, measure)
		if err != nil {
			return nil, err
		}
	}

	e.Memory = sysmem.PeakResident()
	return e, nil
}

// measureSteps returns the mean step time. It times a sample of steps and extrapolates by token
// count.
func measureSteps(
	ctx context.Context, j *job.Job, b *model.Backbone, w adapter.Weights, measure time.Duration,
) (time.Duration, error) {
	const sample = 64
	n := min(sample, j.Spec.Steps)
	var totalCost, measuredCost int
	var elapsed time.Duration
	for i, at := range shuffled(int(n)) {
		step := ids.Step(1 + int64(at)*j.Spec.Steps/n)
		if j.Spec.FitExamples() > 0 {
			step = max(step, 2) // Step 1 fits the head, which is estimated below.
		}
		p := j.Plan(step)
		cost := 0
		for _, c := range p.Costs {
			cost += c
		}

		totalCost += cost
		if i > 0 && elapsed >= measure {
			continue
		}
		if err := ctx.Err(); err != nil {
			return 0, context.Cause(ctx)
		}

		pairs := make([][]model.Pair, len(p.Micro))
		for k, mb := range p.Micro {
			pairs[k] = pairsOf(mb.Examples)
		}

		start := time.Now()
		if _, _, err := b.LossGrads(w, pairs); err != nil {
			return 0, fmt.Errorf("training step: %w", err)
		}

		elapsed += time.Since(start)
		measuredCost += cost
	}

	mean := float64(elapsed) / float64(measuredCost) * float64(totalCost) / float64(n)
	// Fitting a head needs only forward passes, which cost about half as much.
	mean *= 1 + float64(j.Spec.FitExamples())/float64(2*j.Spec.BatchSize)/float64(j.Spec.Steps)
	return time.Duration(mean), nil
}

// measureEvaluation times a sample of the evaluation split and extrapolates to all of it.
func measureEvaluation(
	ctx context.Context, j *job.Job, b *model.Backbone, w adapter.Weights, measure time.Duration,
) (time.Duration, error) {
	const chunk = 16
	var elapsed time.Duration
	done := 0
	chunks := (j.Eval.Len() + chunk - 1) / chunk
	for i, at := range shuffled(chunks) {
		if i > 0 && elapsed >= measure {
			break
		}
		if err := ctx.Err(); err != nil {
			return 0, context.Cause(ctx)
		}

		from := at * chunk
		to := min(from+chunk, j.Eval.Len())
		start := time.Now()
		_, _, err := b.Evaluate(w, pairsOf(j.Eval.Examples(from, to)), j.Spec.MaxTargetLength)
		if err != nil {
			return 0, fmt.Errorf("evaluation: %w", err)
		}

		elapsed += time.Since(start)
		done += to - from
	}

	return elapsed * time.Duration(j.Eval.Len()) / time.Duration(done), nil
}

// shuffled returns a fixed permutation of [0, n), so that sorted data does not bias the sample.
func shuffled(n int) []int { return rand.New(rand.NewPCG(1, 2)).Perm(n) }

func pairsOf(examples []*coordpb.Example) []model.Pair {
	pairs := make([]model.Pair, len(examples))
	for i, e := range examples {
		pairs[i] = model.Pair{Source: e.Source, Target: e.Target, Choices: e.ChoiceTokens()}
	}
	return pairs
}

// Print writes a human-readable report.
func (e *Estimate) Print(w io.Writer) error {
	s := e.Spec
	task := ""
	if s.Task != dataset.Custom {
		task = s.Task + ", "
	}
	fmt.Fprintf(w, "Job:         %s%d examples; method %s trains %d parameters for model %s\n",
		task, s.TrainExamples, s.MethodLabel(), s.Parameters, tiny.NameOf(s.Model))
	fmt.Fprintf(w, "Steps:       %d of %d examples in micro-batches of %d, %s each: %s\n",
		e.Steps, s.BatchSize, s.MicroBatch, formatDuration(e.StepTime), formatDuration(e.Training()))
	fmt.Fprintf(w, "Lengths:     up to %d source tokens and %d target tokens\n", s.MaxSourceLength, s.MaxTargetLength)
	if s.LoRA != nil {
		fmt.Fprintf(w, "LoRA:        adapts %s\n", strings.Join(s.LoRA.Targets, ", "))
	}
	if s.RoundsGradients {
		fmt.Fprintln(w, "Gradients:   rounded to reduce the traffic; pass --exact-gradients to keep every bit")
	} else {
		fmt.Fprintln(w, "Gradients:   exact")
	}

	total := e.Training() + e.Evaluating()
	if e.Evaluations > 0 {
		fmt.Fprintf(w, "Evaluations: %d, of %d examples in total: %s, %.0f%% of the time\n",
			e.Evaluations, e.EvalExamples, formatDuration(e.Evaluating()),
			100*e.Evaluating().Seconds()/max(total.Seconds(), 1e-9))
	} else {
		fmt.Fprintln(w, "Evaluations: none")
	}

	if e.Memory > 0 {
		fmt.Fprintf(w, "Memory:      %d MiB for a worker\n", e.Memory>>20)
	}

	_, err := fmt.Fprintf(w, "Total:       %s on this machine (%s)\n", formatDuration(total), e.Engine)
	if err == nil && e.Evaluating() > e.Training() {
		_, err = fmt.Fprintln(w, "Evaluation dominates; "+e.advice())
	}
	return err
}

// advice says how to bring evaluation toward a quarter of the job's time. It prefers fewer evaluations
// to smaller ones, because the best of many scores on a few examples is mostly luck.
func (e *Estimate) advice() string {
	const fewEvaluations, minSamples = 4, 100
	affordable := e.Training().Seconds() / 3 / e.Evaluating().Seconds() // This is a share of the current work.
	if e.Evaluations > fewEvaluations {
		count := max(2, int64(affordable*float64(e.Evaluations)))
		return fmt.Sprintf("pass --eval-every %d to evaluate less often", (e.Steps+count-1)/count)
	}

	tasks := int64(strings.Count(e.Spec.Task, ",") + 1)
	samples := max(minSamples, int64(affordable*float64(e.EvalExamples))/e.Evaluations/tasks)
	if samples*tasks >= int64(e.Spec.EvalExamples) {
		return "the job is too short to avoid that"
	}
	return fmt.Sprintf("pass --max-eval-samples %d to evaluate fewer examples", samples)
}

// formatDuration is format.Duration with millisecond resolution below one second.
func formatDuration(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return format.Duration(d.Seconds())
}
