package pipeline

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/objective"
)

// Evaluation is the result of [Pipeline.Evaluate].
type Evaluation struct {
	Outputs   []string        // generated text, or the predicted label's target, for each example
	Truncated int             // number of truncated sources
	AtLimit   int             // number of outputs that were cut at the maximum target length
	Loss      float64         // mean cross-entropy per target token, in nats
	Metrics   dataset.Metrics // in percent; empty if the split is unlabeled
	Tally     dataset.Tally   // what each example adds to the metrics, which gives their intervals

	// Probabilities has that of each predicted label, if they were asked for and the task has labels.
	Probabilities []float64
}

// Evaluate computes the task's metrics on a split. Its predictions equal those of Predict and, with
// greedy decoding, of validation during training. Like that, it ignores the constraints of a model's
// generation_config.json even without an adapter. Cancellation takes effect between layers.
func (p *Pipeline) Evaluate(ctx context.Context, split *dataset.Split) (Evaluation, error) {
	return p.evaluate(ctx, split, false)
}

// EvaluateWithProbabilities is like Evaluate, and also sets [Evaluation.Probabilities]. It is slower if the
// model ranks many labels, because it must then score even those that cannot win.
func (p *Pipeline) EvaluateWithProbabilities(ctx context.Context, split *dataset.Split) (Evaluation, error) {
	return p.evaluate(ctx, split, true)
}

func (p *Pipeline) evaluate(ctx context.Context, split *dataset.Split, probabilities bool) (e Evaluation, err error) {
	kind, err := p.objectiveFor(split.Task)
	if err != nil {
		return e, err
	}
	stopPolling := p.interruptOn(ctx)
	defer stopPolling()

	tokens := 0
	o := objective.New(kind, p.pre.Encoder, split.Task, split.Template)
	if err := p.checkEvaluation(o, split); err != nil {
		return e, fault.Permanent(err)
	}

	choices, maxNew := o.Request()
	for batch := range slices.Chunk(split.Eval, BatchSize) {
		if ctx.Err() != nil {
			return Evaluation{}, context.Cause(ctx)
		}

		pairs := make([]model.Pair, len(batch))
		for i, example := range batch {
			if _, err := p.pre.Check(example); err != nil {
				return Evaluation{}, fmt.Errorf("%s: %w", example.Location, err)
			}
			source := p.evaluatedSource(o, split.Task, example)
			if source.Err != nil {
				return Evaluation{}, fault.Permanent(fmt.Errorf("%s: %w", example.Location, source.Err))
			}
			if source.Truncated() {
				e.Truncated++
			}
			pairs[i] = model.Pair{Source: source.IDs, Target: o.Target(example).IDs, Choices: choices}
		}

		decoding := nn.Decoding{MaxNew: maxNew, Searches: p.searches(o, len(pairs)), AllChoices: probabilities}
		replies, result, err := p.backbone.EvaluateWith(p.adapter.Weights(), pairs, decoding)
		err = cmp.Or(context.Cause(ctx), err)
		if err != nil {
			return Evaluation{}, fmt.Errorf("examples %s to %s: %w", batch[0].ID, batch[len(batch)-1].ID, err)
		}

		for i, r := range replies {
			e.Outputs = append(e.Outputs, o.Decode(r.Output))
			if objective.AtLimit(o, r.Output) {
				e.AtLimit++
			}
			if probabilities && maxNew == 0 {
				e.Probabilities = append(e.Probabilities, o.Predict(r.Output, r.Losses).Probability())
			}
			if batch[i].Unseen != nil {
				result.Loss -= result.Losses[i]
				result.Tokens -= result.Counts[i]
			}
		}

		e.Loss += result.Loss
		tokens += result.Tokens
	}

	p.warnTruncated(e.Truncated, e.AtLimit, len(split.Eval), p.pre.MaxSource)
	e.Loss /= float64(max(tokens, 1))
	if split.Labeled {
		e.Tally, err = o.Tally(split, e.Outputs)
		e.Metrics = e.Tally.Metrics()
	}
	return e, err
}

// checkEvaluation rejects decoding settings without an effect, and labels whose score would be false.
func (p *Pipeline) checkEvaluation(o objective.Objective, split *dataset.Split) error {
	err := cmp.Or((&Input{pre: &p.pre, objective: o}).Check(), o.CheckLabels(), split.CheckUnseenSpellings())
	if hasAdapter := p.adapter.Dim > 0; err != nil || hasAdapter { // An adapter may have learned both spellings.
		return err
	}
	return split.CheckSpellings()
}

// searches returns the decoding strategy of each of n examples, or nil if they have none.
func (p *Pipeline) searches(o objective.Objective, n int) (all []*model.Search) {
	for range n {
		if search := (&Input{pre: &p.pre, objective: o}).Query(nil).Search; search != nil {
			all = append(all, search)
		}
	}
	return all
}
