package outputs

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/adapter"
)

// scores holds a job's evaluations and baselines.
type scores struct {
	evaluations []EvalLine
	majority    []byte    // majority is a dataset.Baseline as JSON, or empty.
	untuned     *EvalLine // untuned is nil unless the model was evaluated without an adapter.
}

// ReadFacts returns the facts for the model card of the adapter that the run in dir had at a step, or
// nil if dir is no run.
func ReadFacts(dir string, step ids.Step) ([]adapter.Fact, error) {
	f, err := run.Open(dir)
	if f == nil {
		return nil, err
	}
	evaluations, err := ReadEvaluations(dir)
	if err != nil {
		return nil, err
	}
	facts, err := scores{evaluations, f.Majority, f.UntunedEvaluation}.facts(f.Spec, f.EvalOverlap, step)
	return append(facts, job.Limitations(job.ParseNotices(f.Notices))...), err
}

// at returns the latest evaluation of a step, or nil.
func (s scores) at(step ids.Step) *EvalLine {
	for _, e := range slices.Backward(s.evaluations) {
		if e.Step == step {
			return &e
		}
	}
	return nil
}

// facts describes the training of a step's adapter for its model card. A score comes with its baselines,
// because a reader cannot judge it alone. overlap is job.Job.EvalOverlap.
func (s scores) facts(spec job.Spec, overlap int, step ids.Step) ([]adapter.Fact, error) {
	facts := []adapter.Fact{
		{Name: "training data", Value: fmt.Sprintf("%d examples, SHA-256 %s", spec.TrainExamples, spec.TrainDigest)},
		{Name: "training", Value: fmt.Sprintf("batches of %d, learning rate %v, at most %d source tokens",
			spec.BatchSize, spec.LR, spec.MaxSourceLength)},
	}
	if step == 0 && spec.Ancestor != nil {
		facts = []adapter.Fact{{Name: "training", Value: "that of the adapter from which its run started"}}
	}
	if s.at(step) == nil {
		return facts, nil
	}

	var initial *EvalLine
	if step > 0 {
		initial = s.at(0)
	}
	evaluated := []struct {
		name string
		*EvalLine
	}{
		{"evaluation", s.at(step)},
		{"baseline: before training", initial},
		{"baseline: untuned model, template " + spec.UntunedTemplate, s.untuned},
	}
	for _, e := range evaluated {
		if e.EvalLine == nil {
			continue
		}
		value, err := describeEvaluation(*e.EvalLine)
		if err != nil {
			return nil, err
		}
		if e.name == evaluated[0].name && overlap > 0 {
			value += "; " + DescribeOverlap(overlap)
		}
		facts = append(facts, adapter.Fact{Name: e.name, Value: value})
	}

	if len(s.majority) == 0 {
		return facts, nil
	}
	var majority dataset.Baseline
	if err := json.Unmarshal(s.majority, &majority); err != nil {
		return nil, fmt.Errorf("read the trivial baseline: %w", err)
	}
	return append(facts, adapter.Fact{Name: "baseline: " + majority.Name, Value: fmt.Sprint(majority.Metrics)}), nil
}

func describeEvaluation(e EvalLine) (string, error) {
	metrics, err := metricsOf(e)
	extent := "the"
	if e.Sampled {
		extent = "a sample of"
	}
	return fmt.Sprintf("%v, on %s %d examples of %s", metrics, extent, e.Examples, e.Split), err
}

// DescribeOverlap qualifies a score on a split of which n inputs also occur in training.
func DescribeOverlap(n int) string {
	return "the training data also has " + format.Count(n, "input") + " of this split, which may raise the score"
}
