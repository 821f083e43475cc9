package job

import (
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/redact"
)

// loadEval reads a task's evaluation split. It returns nil if evaluation is disabled or the data
// has no validation split.
func loadEval(
	fsys fs.FS,
	task dataset.Task,
	tmpl dataset.Template,
	s *Settings,
	logger *slog.Logger,
) (*dataset.Split, error) {
	if s.EvalEvery < 0 {
		return nil, nil
	}
	name := s.EvalSplit
	if name == "" {
		exists, err := dataset.HasSplit(fsys, task, "val")
		if err != nil {
			return nil, redact.Contents(fmt.Sprintf("split val of %s in %s", task.Name(), s.Data), err)
		}
		if !exists {
			logger.Warn("no validation split; evaluation is disabled and the final prompt is saved",
				"task", task.Name())
			return nil, nil
		}
		name = "val"
	}
	split, err := dataset.Load(fsys, task, name, tmpl)
	if err != nil {
		return nil, redact.Contents(fmt.Sprintf("split %s of %s in %s", name, task.Name(), s.Data), err)
	}
	if !split.Labeled {
		return nil, fmt.Errorf("evaluation split %q of %s has no labels, want a labeled one such as val",
			name, task.Name())
	}
	return split, nil
}

// EvalDue reports whether the state after the given step must be evaluated.
func (j *Job) EvalDue(step ids.Step) bool {
	t, every := int64(step), j.Spec.EvalEvery
	if every == 0 {
		every = j.Spec.StepsPerEpoch
	}
	switch {
	case every < 0:
		return false
	case t == 0:
		return j.Spec.EvalFirst
	}
	return t%every == 0 || t == j.Spec.Steps
}

// EvalExamples returns the tokenized evaluation examples in [from, to). The caller must not modify
// them.
func (j *Job) EvalExamples(from, to int) []*coordpb.Example {
	for i := from; i < to; i++ {
		if j.evalTokens[i] == nil {
			e := j.Eval[i]
			j.evalTokens[i] = &coordpb.Example{
				Id:     e.ID,
				Source: tokenizer.EncodeTruncated(j.Tokenizer, e.Source, j.Spec.MaxSourceLength),
				Target: tokenizer.EncodeTruncated(j.Tokenizer, e.Target, j.Spec.MaxTargetLength),
			}
		}
	}
	return j.evalTokens[from:to]
}

// Score takes one prediction per example of Eval and returns the metrics and the score that selects
// the best state. In a multi-task job, metric names are prefixed with the task, as in
// "rte.accuracy", and the score is the mean over tasks.
func (j *Job) Score(texts []string) (dataset.Metrics, float64, error) {
	if len(j.EvalSplits) == 1 {
		metrics, err := j.EvalSplits[0].Score(texts)
		return metrics, metrics.Primary(), err
	}
	var all dataset.Metrics
	var sum float64
	for _, split := range j.EvalSplits {
		n := len(split.Eval)
		metrics, err := split.Score(texts[:n])
		if err != nil {
			return nil, 0, err
		}
		texts = texts[n:]
		for _, m := range metrics {
			all = append(all, dataset.Metric{Name: split.Task.Name() + "." + m.Name, Value: m.Value})
		}
		sum += metrics.Primary()
	}
	return all, sum / float64(len(j.EvalSplits)), nil
}
