package job

import (
	"cmp"

	"github.com/dptune/dpt/model/nn"
)

// This file divides a job's time between training and evaluation. It counts tokens instead of
// seconds, because the choice of examples is part of the result, which must not depend on the
// machine.

const (
	// evalShare is the share of a job's time that evaluation may take by default.
	evalShare = 0.25
	// minEvalExamples is the fewest examples per task that the budget evaluates. Their standard error
	// is already up to 5 points, so a very short job exceeds evalShare instead.
	minEvalExamples = 100
	// wantedEvaluations is the number of evaluations below which the sample shrinks before there are
	// fewer of them, because early stopping and the choice of the best state need several.
	wantedEvaluations = 4
)

// evalDemand describes the evaluations that a job would run without a budget. Examples are counted
// per task.
type evalDemand struct {
	examples int  // examples is the size of the split.
	limit    int  // limit, if positive, is the user's cap on it.
	fixed    bool // fixed forbids the budget to change a size.
	sample   int  // sample is the size of the periodic evaluations, or 0 for all examples.
	count    int  // count is the number of evenly spaced evaluations.
	extra    int  // extra counts the others on the sample, such as the untuned baseline.
}

// evalPlan holds the sizes per task, and the number of evenly spaced evaluations.
type evalPlan struct {
	final  int // final examples give the reported score of the best state.
	sample int // sample examples choose that state and score the baseline. It is at most final.
	count  int
}

// sizes returns the plan without a budget, and without a count.
func (d evalDemand) sizes() evalPlan {
	final := min(d.examples, cmp.Or(d.limit, d.examples))
	return evalPlan{final: final, sample: sampleOf(final, d.sample)}
}

// within returns the plan that evaluates at most about budget examples in total.
//
// The final score gets up to half of the budget. The rest first reduces the number of evaluations
// to wantedEvaluations, then their size to minEvalExamples, and then their number to one.
func (d evalDemand) within(budget int) evalPlan {
	p := d.sizes()
	if !d.fixed {
		p.final = sampleOf(p.final, max(minEvalExamples, budget/2))
		affordable := (budget - p.final) / (min(d.count, wantedEvaluations) + d.extra)
		p.sample = sampleOf(p.final, min(cmp.Or(d.sample, p.final), max(minEvalExamples, affordable)))
	}

	if p.sample < p.final { // Otherwise the best state needs no second evaluation.
		budget -= p.final
	}

	p.count = max(1, min(d.count, budget/p.sample-d.extra))
	return p
}

// sampleOf returns the size of a sample of n of the examples. That is all of them unless the sample
// is much smaller, because a score on the whole split is comparable with published ones.
func sampleOf(examples, n int) int {
	if n == 0 || 2*examples <= 3*n {
		return examples
	}
	return n
}

// evalBudget returns the number of examples that the job can evaluate in evalShare of its time.
func (l *loader) evalBudget() int {
	// Training reads every token forward and backward. Evaluation reads it forward, and may also
	// generate a text of about the target's length.
	var tokens, generated float64
	for _, pair := range l.train.sample() {
		tokens += float64(len(pair.Source) + len(pair.Target))
		if _, maxNew := l.Eval.Objective(0).Request(); maxNew > 0 {
			generated += float64(len(pair.Target))
		}
	}
	evalCost := (tokens + float64(nn.DecoderCost*generated)) / (2 * tokens)

	// The fit of a head reads its examples only forward.
	trained := float64(l.Spec.Steps*int64(l.Spec.BatchSize) + int64(l.Spec.FitExamples()/2))
	return int(trained * evalShare / (1 - evalShare) / evalCost)
}

// planEvaluations returns the sizes and the number of the job's evaluations. The count is zero if
// the settings have an interval of their own.
func (l *loader) planEvaluations() evalPlan {
	s := l.settings
	tasks := len(l.Eval.Splits)
	demand := evalDemand{limit: s.MaxEvalSamples, sample: s.EvalSample, count: int(min(s.EvalCount, l.Spec.Steps))}
	for _, split := range l.Eval.Splits {
		demand.examples = max(demand.examples, len(split.Eval))
	}

	if s.EvalEvery != 0 || s.EvalCount == 0 {
		return demand.sizes()
	}

	// A fitted head has no steps to weigh its only evaluation against.
	demand.fixed = !s.FitEvalSamples || l.Spec.OnlyFitsHead()
	for _, isDue := range []bool{l.Untuned != nil, s.EvalFirst, l.Spec.FitExamples() > 0 && l.Spec.Steps > 1} {
		if isDue {
			demand.extra++
		}
	}
	return demand.within(l.evalBudget() / tasks)
}

// scheduleEvaluations chooses the evaluated examples and steps, and applies Settings.AutoStop.
func (l *loader) scheduleEvaluations() (err error) {
	s := l.settings
	spec := &l.Spec
	plan := l.planEvaluations()

	whole := l.Eval
	l.Eval = whole.sample(plan.final)
	l.Periodic = l.Eval
	spec.EvalExamples = l.Eval.Len()
	if l.Eval != whole {
		spec.MaxEvalSamples = plan.final
	}
	if l.Eval != whole && s.MaxEvalSamples == 0 {
		l.logger.Info("evaluating a sample, because the whole split would take long beside the training; "+
			"pass --max-eval-samples 0 for all of it", "examples", l.Eval.Len(), "of", whole.Len())
	}

	l.sample = l.Eval
	if plan.sample < plan.final {
		l.sample = whole.sample(plan.sample)
		spec.EvalSample = plan.sample
	}
	if l.Untuned != nil {
		l.Untuned = l.Untuned.sample(plan.sample)
	}

	if plan.count > 0 {
		count := int64(plan.count)
		spec.EvalEvery = (spec.Steps + count - 1) / count
	}
	if s.AutoStop {
		spec.StopAfter = l.train.stepsToReadAll(s, spec.StepsPerEpoch)
	}

	// With only one evaluation, there is no state to choose.
	interval := cmp.Or(spec.EvalEvery, spec.StepsPerEpoch)
	evaluatesAfterFit := l.EvalDue(1) && spec.Steps > 1
	if spec.EvalFirst || interval < spec.Steps || evaluatesAfterFit {
		l.Periodic = l.sample
		l.Sampled = l.sample != l.Eval
	}

	l.Majority, err = l.Eval.baseline()
	return err
}

// KeepEvalSamples makes the settings evaluate the examples of a run that has started with spec. A
// longer job could afford more, but its scores would not be comparable with the committed ones.
func (s *Settings) KeepEvalSamples(spec Spec) {
	if s.FitEvalSamples {
		s.FitEvalSamples = false
		s.MaxEvalSamples = spec.MaxEvalSamples
		s.EvalSample = spec.EvalSample
	}
}
