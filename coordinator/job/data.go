package job

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/redact"
)

// How several tasks are mixed (Settings.Mixture).
const (
	// mixProportional draws a task by its number of examples, or MixtureLimit if it has more.
	mixProportional = "proportional"
	// mixEqual draws as many examples of each task.
	mixEqual = "equal"
)

// Mixtures are the values of Settings.Mixture.
var Mixtures = []string{mixProportional, mixEqual}

// defaultMixtureLimit is that of the DPT authors' code.
const defaultMixtureLimit = 1 << 18

// training is what a job trains on: the training split of one task, or a mixture of several.
type training struct {
	name     string // the tasks' names, with commas between them
	template dataset.Template
	parts    []*dataset.Training // of each task
	digest   ids.Digest
	mixture  string // one of Mixtures; "" for a single task
	limit    int    // of a proportional mixture, else 0
}

// ParseTasks returns the tasks of a setting such as "rte" or "rte,cb". A name is that of one of the
// descriptions, or of an embedded task.
func ParseTasks(list string, descriptions ...dataset.Description) ([]dataset.Task, error) {
	var out []dataset.Task
	for _, name := range strings.Split(list, ",") {
		task, err := lookupTask(strings.TrimSpace(name), descriptions)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(out, func(t dataset.Task) bool { return t.Name() == task.Name() }) {
			return nil, fmt.Errorf("task %s is there twice in %q, want each once", task.Name(), list)
		}
		out = append(out, task)
	}
	return out, nil
}

func lookupTask(name string, descriptions []dataset.Description) (dataset.Task, error) {
	for _, d := range descriptions {
		if d.Name == name {
			task, err := dataset.NewTask(d)
			if err != nil {
				return task, fmt.Errorf("task %s: %w", name, err)
			}
			return task, nil
		}
	}
	return dataset.Lookup(name)
}

// loadData reads the tasks' training splits, and into j those of the evaluation if there is one.
func (j *Job) loadData(s *Settings, logger *slog.Logger) (*training, error) {
	fsys, err := dataset.OpenDir(s.Data)
	if err != nil {
		return nil, err
	}
	tasks, err := ParseTasks(s.Task, s.Descriptions...)
	if err != nil {
		return nil, err
	}
	j.Tasks = tasks

	// Every task's training split, as large as the settings want it, and its evaluation split in
	// the same template.
	t := &training{}
	var digests []ids.Digest
	var names []string
	for _, task := range tasks {
		train, err := dataset.LoadTraining(fsys, task, dataset.Template(s.Template))
		if err != nil {
			return nil, redact.Contents(fmt.Sprintf("split train of %s in %s", task.Name(), s.Data), err)
		}
		eval, err := loadEval(fsys, task, train.Template, s, logger)
		if err != nil {
			return nil, err
		}
		if s.Shots > 0 {
			if train, err = train.KShot(s.Shots, s.Seed); err != nil {
				return nil, err
			}
		}
		if eval != nil {
			j.EvalSplits = append(j.EvalSplits, eval)
			for _, e := range eval.Eval {
				j.Eval = append(j.Eval, named(e, task, len(tasks)))
			}
		}
		t.parts, names = append(t.parts, train), append(names, task.Name())
		t.template = train.Template
		digests = append(digests, train.Digest)
	}
	t.name, t.digest = strings.Join(names, ","), digestOf(digests)

	// A mixture has defaults of its own, and a single task has none of them.
	if len(tasks) > 1 {
		t.mixture = cmp.Or(s.Mixture, mixProportional)
		if t.mixture == mixProportional {
			t.limit = cmp.Or(s.MixtureLimit, defaultMixtureLimit)
		}
	}
	return t, nil
}

// size is the number of examples of all tasks.
func (t *training) size() (n int) {
	for _, p := range t.parts {
		n += p.Len()
	}
	return n
}

// example returns example i of all tasks, task after task.
func (t *training) example(i int) dataset.Example {
	p := 0
	for ; i >= t.parts[p].Len(); p++ {
		i -= t.parts[p].Len()
	}
	return named(t.parts[p].At(i), t.parts[p].Task, len(t.parts))
}

// named puts the task's name in front of an example's id if the job has several tasks, whose ids
// may be equal.
func named(e dataset.Example, task dataset.Task, tasks int) dataset.Example {
	if tasks > 1 {
		e.ID = task.Name() + ":" + e.ID
	}
	return e
}

// digestOf identifies the data of one split, or of several in their order.
func digestOf(splits []ids.Digest) ids.Digest {
	if len(splits) == 1 {
		return splits[0]
	}
	h := sha256.New()
	for _, digest := range splits {
		h.Write(digest[:])
	}
	return ids.Digest(h.Sum(nil))
}

// sampler returns what chooses the examples of each step.
func (t *training) sampler(s Settings) (sampler, error) {
	if t.mixture == "" {
		return dataset.NewSampler(t.size(), s.BatchSize, s.MicroBatch, s.Seed)
	}
	var sizes []int
	for _, p := range t.parts {
		sizes = append(sizes, p.Len())
	}
	share := dataset.Proportional(t.limit)
	if t.mixture == mixEqual {
		share = dataset.Equal
	}
	return dataset.NewMixture(sizes, share, s.BatchSize, s.MicroBatch, s.Seed)
}
