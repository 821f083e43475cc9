// Package dryrun says what a job will take before it runs: it computes some of its batches and
// evaluation examples, and counts the rest.
package dryrun

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/modelref"
	"github.com/dptune/dpt/internal/usage"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/tiny"
)

// Estimate is what a job takes on one machine, as measured there.
type Estimate struct {
	Spec        job.Spec
	Engine      string
	Steps       int64
	StepTime    time.Duration // mean of a step on this machine
	Evaluations int64
	EvalTime    time.Duration // of one evaluation with the initial prompt
	Memory      int64         // most memory of the process while it computed, in bytes; 0 if unknown
}

// Training is the time of all steps.
func (e *Estimate) Training() time.Duration { return time.Duration(e.Steps) * e.StepTime }

// Evaluating is the time of all evaluations.
func (e *Estimate) Evaluating() time.Duration { return time.Duration(e.Evaluations) * e.EvalTime }

// Run loads the job and measures it with a backbone that options describe: steps for about the
// given time, and evaluation for as long; at least a bit of each.
func Run(
	ctx context.Context, s job.Settings, options model.Options, measure time.Duration, logger *slog.Logger,
) (*Estimate, error) {
	if s.Method == job.FineTuning {
		return nil, errors.New("--dry-run with --method ft, want a method that trains a prompt; " +
			"dpt bench step --without frozen measures a step that trains all weights")
	}
	j, err := job.Load(s, logger)
	if err != nil {
		return nil, err
	}
	usage.ResetPeak()
	b, err := modelref.Open(s.Model, options)
	if err != nil {
		return nil, err
	}
	defer b.Close()
	p, err := j.Spec.Prompt().File(j.Initial.Params, nil)
	if err != nil {
		return nil, err
	}
	e := &Estimate{Spec: j.Spec, Engine: b.EngineName(), Steps: j.Spec.Steps}
	if e.StepTime, err = measureSteps(ctx, j, b, p.Embeddings, measure); err != nil {
		return nil, err
	}
	for step := ids.Step(0); step <= ids.Step(e.Steps) && len(j.Eval) > 0; step++ {
		if j.EvalDue(step) {
			e.Evaluations++
		}
	}
	if e.Evaluations > 0 {
		if e.EvalTime, err = measureEvaluation(ctx, j, b, p.Embeddings, measure); err != nil {
			return nil, err
		}
	}
	e.Memory = usage.PeakResident()
	return e, nil
}

// measureSteps computes steps from all over the job, and returns the mean time of one. A step's
// work grows with its tokens, so that the measured ones stand for those that were only counted.
func measureSteps(
	ctx context.Context, j *job.Job, b *model.Backbone, prompt []float32, measure time.Duration,
) (time.Duration, error) {
	const sample = 64 // steps whose tokens are counted
	n := min(sample, j.Spec.Steps)
	var all, measured int
	var took time.Duration
	for i, at := range shuffled(int(n)) {
		p := j.Plan(ids.Step(1 + int64(at)*j.Spec.Steps/n))
		cost := 0
		for _, c := range p.Costs {
			cost += c
		}
		all += cost
		if i > 0 && took >= measure {
			continue
		}
		if err := ctx.Err(); err != nil {
			return 0, context.Cause(ctx)
		}
		pairs := make([][]model.Pair, len(p.Micro))
		for k, mb := range p.Micro {
			pairs[k] = pairsOf(mb.Examples)
		}
		began := time.Now()
		if _, _, err := b.LossGrads(prompt, pairs); err != nil {
			return 0, fmt.Errorf("a step: %w", err)
		}
		took += time.Since(began)
		measured += cost
	}
	return time.Duration(float64(took) / float64(measured) * float64(all) / float64(n)), nil
}

// measureEvaluation evaluates examples from all over the split, and returns the time for all.
func measureEvaluation(
	ctx context.Context, j *job.Job, b *model.Backbone, prompt []float32, measure time.Duration,
) (time.Duration, error) {
	const chunk = 16
	var took time.Duration
	done := 0
	chunks := (len(j.Eval) + chunk - 1) / chunk
	for i, at := range shuffled(chunks) {
		if i > 0 && took >= measure {
			break
		}
		if err := ctx.Err(); err != nil {
			return 0, context.Cause(ctx)
		}
		from := at * chunk
		to := min(from+chunk, len(j.Eval))
		began := time.Now()
		_, _, err := b.Evaluate(prompt, pairsOf(j.EvalExamples(from, to)), j.Spec.MaxTargetLength)
		if err != nil {
			return 0, fmt.Errorf("evaluation: %w", err)
		}
		took += time.Since(began)
		done += to - from
	}
	return took * time.Duration(len(j.Eval)) / time.Duration(done), nil
}

// shuffled is a fixed permutation of 0 to n-1: examples lie in an order that may say something.
func shuffled(n int) []int { return rand.New(rand.NewPCG(1, 2)).Perm(n) }

func pairsOf(examples []*coordpb.Example) []model.Pair {
	pairs := make([]model.Pair, len(examples))
	for i, e := range examples {
		pairs[i] = model.Pair{Source: e.Source, Target: e.Target}
	}
	return pairs
}

// Print writes the estimate for people.
func (e *Estimate) Print(w io.Writer) error {
	s := e.Spec
	fmt.Fprintf(w, "Job:         %s, %d examples; method %s trains %d numbers for model %s\n",
		s.Task, s.TrainExamples, s.Method, s.Parameters, tiny.NameOf(s.Model))
	fmt.Fprintf(w, "Steps:       %d of %d examples, %s each here: %s\n",
		e.Steps, s.BatchSize, short(e.StepTime), short(e.Training()))
	total := e.Training() + e.Evaluating()
	if e.Evaluations > 0 {
		fmt.Fprintf(w, "Evaluations: %d of %d examples, %s each here: %s, %.0f%% of the time\n",
			e.Evaluations, s.EvalExamples, short(e.EvalTime), short(e.Evaluating()),
			100*e.Evaluating().Seconds()/max(total.Seconds(), 1e-9))
	} else {
		fmt.Fprintln(w, "Evaluations: none")
	}
	if e.Memory > 0 {
		fmt.Fprintf(w, "Memory:      %d MiB for a worker\n", e.Memory>>20)
	}
	_, err := fmt.Fprintf(w, "In all:      %s on this machine (%s); several share the work\n", short(total), e.Engine)
	if err == nil && e.Evaluating() > e.Training() {
		_, err = fmt.Fprintln(w, "Most of it is evaluation: a larger --eval-every makes it rarer, a smaller "+
			"--max-target-length shorter")
	}
	return err
}

// short is a duration for people; steps may take milliseconds.
func short(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return format.Duration(d.Seconds())
}
