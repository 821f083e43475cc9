package job

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/objective"
)

// loadEval reads a task's evaluation split. It returns nil if evaluation is disabled or the data
// has no validation split.
func (j *Job) loadEval(task dataset.Task, tmpl dataset.Template, s Settings, logger *slog.Logger) (
	*dataset.Split, error,
) {
	if s.EvalEvery < 0 {
		return nil, nil
	}

	name := cmp.Or(s.EvalSplit, "val")
	fsys, task, err := s.OpenSplit(task, name)
	if err != nil {
		return nil, err
	}

	if s.EvalSplit == "" && s.ValData == "" {
		if _, err := dataset.FilesOf(fsys, task, "val"); errors.Is(err, fs.ErrNotExist) {
			if similar := dataset.Candidates(err); len(similar) > 0 {
				logger.Warn("ignoring files that are named like a validation split; to use one, pass it with "+
					"--val-data, or name it under files in the task config", "files", strings.Join(similar, " "))
			}
			return nil, nil
		}
	}

	split, err := dataset.Load(fsys, task, name, tmpl)
	if err != nil {
		return nil, AdviseChoice(err, name)
	}
	if !split.Labeled {
		return nil, fmt.Errorf("evaluation split %q of %s has no labels, want a labeled one such as val",
			name, task.Name())
	}

	return split, nil
}

// EvalDue reports whether the state after the given step must be evaluated.
func (j *Job) EvalDue(step ids.Step) bool {
	t := int64(step)
	every := j.Spec.EvalEvery
	if every == 0 {
		every = j.Spec.StepsPerEpoch
	}

	switch {
	case every < 0:
		return false
	case t == 0:
		return j.Spec.EvalFirst
	case j.Spec.StepKind(step) == coordpb.StepKind_STEP_KIND_FIT:
		return true // The fitted head is the result unless later steps improve on it.
	}

	return t%every == 0 || t == j.Spec.Steps
}

// PeriodicEvaluations returns the number of steps from 0 to the last for which [Info.EvalDue] is
// true.
func (s Spec) PeriodicEvaluations() int64 {
	every := cmp.Or(s.EvalEvery, s.StepsPerEpoch)
	if every <= 0 {
		return 0
	}

	count := (s.Steps + every - 1) / every
	if s.EvalFirst {
		count++
	}
	if s.FitExamples() > 0 && min(every, s.Steps) > 1 { // The count above lacks step 1.
		count++
	}
	return count
}

// ChoosesState reports whether the evaluated rows decide anything, which makes their score optimistic.
// They choose one of several states or, in cross-validation, the head's regularization.
func (s Spec) ChoosesState() bool {
	return s.PeriodicEvaluations() > 1 || s.EvalSplit == CrossValidation
}

// These values of Settings.MetricForBest apply to every task.
const (
	MetricMean  = "mean"  // The mean of a task's metrics is its SuperGLUE score.
	MetricFirst = "first" // The paper selects by a task's first metric.
	// MetricLoss selects the lowest validation loss. The score is then [LossScore].
	MetricLoss = "loss"
)

// WritesOwnText reports whether a task generates text whose style matters, so that [MetricLoss] is its default.
// SuperGLUE's answers have no style.
func WritesOwnText(task dataset.Task) bool {
	return task.LabelNames() == nil && !slices.Contains(task.Templates(), dataset.Paper)
}

// LossScore converts a mean cross-entropy in nats to a score like any other: a percentage for which
// higher is better. It is the geometric mean of the probabilities of the target tokens.
func LossScore(loss float64) float64 { return 100 * math.Exp(-loss) }

// validateMetric checks that every task has the metric that selects the best state.
func (s Settings) validateMetric() error {
	if s.MetricForBest == "" {
		return nil
	}
	tasks, _ := ParseTasks(s.Task, s.TaskConfigs...) // Load reports an invalid task.
	for _, task := range tasks {
		valid := append(task.Metrics(), MetricFirst, MetricMean, MetricLoss)
		if !slices.Contains(valid, s.MetricForBest) {
			want := fmt.Sprintf("one of %s for %s", strings.Join(valid, ", "), dataset.TaskPhrase(task.Name()))
			return &SettingError{Name: "metric-for-best", Found: s.MetricForBest, Want: want}
		}
	}
	return nil
}

// EvalSet holds the evaluation examples of a job's tasks in one template. It is not safe for
// concurrent use, except for Len and Score.
type EvalSet struct {
	Splits []*dataset.Split // Splits has one entry per task.

	job        *Job
	objectives []objective.Objective // objectives has one entry per split.
	examples   []dataset.Example
	splitOf    []int              // splitOf holds the index in Splits of each example.
	tokens     []*coordpb.Example // tokens caches the tokenized examples.
	sampled    bool               // sampled is set if the splits have more examples.
}

// loadEvalSet reads the evaluation splits of the job's tasks, with an instruction before each
// source. The set is empty without evaluation.
func (j *Job) loadEvalSet(tmpl dataset.Template, instruction string, head bool, s Settings, logger *slog.Logger) (
	*EvalSet, error,
) {
	set := &EvalSet{job: j}
	for _, task := range j.Tasks {
		split, err := j.loadEval(task.WithPrefix(instruction), tmpl, s, logger)
		if err != nil {
			return nil, err
		}

		if split != nil {
			splitIndex := len(set.Splits)
			o := j.objective(s, task, tmpl, head)
			set.objectives = append(set.objectives, o)
			set.Splits = append(set.Splits, split)
			for _, e := range split.Eval {
				set.examples = append(set.examples, named(e, task, len(j.Tasks)))
				set.splitOf = append(set.splitOf, splitIndex)
			}
		}
	}

	set.tokens = make([]*coordpb.Example, len(set.examples))
	return set, nil
}

// sample returns a fixed subset with about n examples per task. It returns s if n is 0 or no task has
// more.
func (s *EvalSet) sample(n int) *EvalSet {
	hasMore := func(split *dataset.Split) bool { return split.Scored() > n }
	if n == 0 || !slices.ContainsFunc(s.Splits, hasMore) {
		return s
	}

	sub := &EvalSet{job: s.job, objectives: s.objectives, sampled: true}
	first := 0
	for k, split := range s.Splits {
		part, indices := split.Sample(n)
		for _, i := range indices {
			sub.examples = append(sub.examples, s.examples[first+i])
			sub.splitOf = append(sub.splitOf, k)
		}
		sub.Splits = append(sub.Splits, part)
		first += len(split.Eval)
	}

	sub.tokens = make([]*coordpb.Example, len(sub.examples))
	return sub
}

// UntunedTemplate returns the template of the untuned baseline of a job that trains with the given
// one. Published checkpoints know T5's formats, so any other template would understate the
// baseline.
func (s Settings) UntunedTemplate(tasks []dataset.Task, trained dataset.Template) dataset.Template {
	if !s.ContinuesModel && trained != dataset.Record && AllHaveTemplate(tasks, dataset.T5) {
		return dataset.T5
	}
	return trained
}

// UntunedInstruction returns the text before each source of the untuned baseline, which may be
// empty. A head's input is usually bare text, from which the untuned model could not infer the
// task.
func (s Settings) UntunedInstruction(tasks []dataset.Task, template dataset.Template) string {
	if s.ContinuesModel || !s.LinearHead(tasks) || template == dataset.T5 || !ranksCheaply(tasks[0]) {
		return ""
	}
	return "Is the following text " + strings.Join(tasks[0].Labels(template), " or ") + "? "
}

// ranksCheaply reports whether ranking the labels of a task costs less than training a head for it.
func ranksCheaply(task dataset.Task) bool {
	return len(task.LabelNames()) <= fewLabels && !task.MultiLabel()
}

// loadUntuned returns the input of the untuned baseline, which has no head, or nil.
func (j *Job) loadUntuned(t *training, s Settings, logger *slog.Logger) (*EvalSet, error) {
	template := s.UntunedTemplate(j.Tasks, t.template)
	task := j.Tasks[0]
	switch {
	case !t.linearHead && template == t.template:
		return j.Eval, nil
	case t.linearHead && !ranksCheaply(task):
		logger.Info("skipping the untuned baseline, which ranks only a few labels, one per row",
			"labels", len(task.LabelNames()), "max_labels", fewLabels, "multi_label", task.MultiLabel())
		return nil, nil
	}
	return j.loadEvalSet(template, s.UntunedInstruction(j.Tasks, template), false, s, logger)
}

// Len returns the number of examples.
func (s *EvalSet) Len() int { return len(s.examples) }

// example returns example i without its choices.
func (s *EvalSet) example(i int) *coordpb.Example {
	if s.tokens[i] == nil {
		e := s.examples[i]
		o := s.Objective(i)
		s.tokens[i] = &coordpb.Example{Id: e.Location, Source: o.Source(e).IDs, Target: o.Target(e).IDs}
	}
	return s.tokens[i]
}

// Examples returns the tokenized examples in [from, to). The caller must not modify them.
func (s *EvalSet) Examples(from, to int) []*coordpb.Example {
	part := TokenizedSet{}
	for i := from; i < to; i++ {
		part.Examples = append(part.Examples, s.example(i))
		part.Tasks = append(part.Tasks, int32(i-from))
		part.Limits = append(part.Limits, s.Objective(i).Limits())
	}
	return part.Chunk(0, to-from)
}

// Objective returns the objective of example i, which decodes its output for Score.
func (s *EvalSet) Objective(i int) objective.Objective { return s.objectives[s.splitOf[i]] }

// HasLoss reports whether the loss of example i is defined, which it is not for an unseen label.
func (s *EvalSet) HasLoss(i int) bool { return s.examples[i].Unseen == nil }

// Score takes one prediction per example and returns the tally of the metrics and the score that
// selects the best state. In a multi-task job, metric names are prefixed with the task, as in
// "rte.accuracy", and the score is the mean over tasks.
func (s *EvalSet) Score(texts []string) (all dataset.Tally, score float64, err error) {
	for i, split := range s.Splits {
		n := len(split.Eval)
		tally, err := s.objectives[i].Tally(split, texts[:n])
		if err != nil {
			return nil, 0, err
		}
		texts = texts[n:]
		score += s.job.Spec.selectionScore(tally.Metrics())
		if len(s.Splits) > 1 {
			tally = tally.OfTask(split.Task)
		}
		all = append(all, tally...)
	}
	return all, score / float64(len(s.Splits)), nil
}

// baseline returns the best trivial baseline of each task, with its metrics named as in Score. It
// returns nil for an empty set.
func (s *EvalSet) baseline() (all *dataset.Baseline, err error) {
	for _, split := range s.Splits {
		b, err := split.Baseline()
		if err != nil {
			return nil, err
		}

		if all == nil {
			all = &dataset.Baseline{Name: b.Name}
		} else if all.Name != b.Name {
			all.Name = "trivial baseline"
		}
		all.Metrics = append(all.Metrics, s.qualify(split, b.Metrics)...)
	}
	return all, nil
}

func (s Spec) selectionScore(metrics dataset.Metrics) float64 {
	name := s.MetricForBest
	if name == MetricFirst {
		return metrics[0].Value
	}
	if value, ok := metrics.Get(name); ok {
		return value
	}
	return metrics.Primary()
}

// ScoreOf returns the score that selects the best state, with the name of what it measures, given
// the metrics that [EvalSet.Score] returns. ok is false if they do not determine it.
func (s Spec) ScoreOf(metrics dataset.Metrics) (score dataset.Metric, ok bool) {
	if s.MetricForBest == MetricLoss {
		return dataset.Metric{Name: "token probability"}, false
	}
	if len(metrics) == 0 {
		return dataset.Metric{Name: "score"}, false
	}

	byTask := metrics.ByTask()
	for _, ofTask := range byTask {
		for i, m := range ofTask {
			ofTask[i].Name = m.Name[strings.IndexByte(m.Name, '.')+1:]
		}
		score.Value += s.selectionScore(ofTask)
	}
	score.Value /= float64(len(byTask))

	_, isNamed := metrics.Get(s.MetricForBest)
	switch {
	case len(byTask) > 1:
		score.Name = "mean over tasks"
	case isNamed:
		score.Name = s.MetricForBest
	case s.MetricForBest == MetricFirst:
		score.Name = metrics[0].Name
	default:
		score.Name = metrics.PrimaryName()
	}
	return score, true
}

func (s *EvalSet) qualify(split *dataset.Split, metrics dataset.Metrics) dataset.Metrics {
	metrics = slices.Clone(metrics)
	for i := range metrics {
		if len(s.Splits) > 1 {
			metrics[i].Name = split.Task.Name() + "." + metrics[i].Name
		}
	}
	return metrics
}

// AllHaveTemplate reports whether every task defines the named template.
func AllHaveTemplate(tasks []dataset.Task, name dataset.Template) bool {
	lacksTemplate := func(t dataset.Task) bool { return !slices.Contains(t.Templates(), name) }
	return !slices.ContainsFunc(tasks, lacksTemplate)
}
