package resolver

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// modelTask returns the task that the model in dir was fine-tuned or merged for, if the request has the same one
// and chooses no format of its own. Pairs are formatted already. columns may be nil.
func modelTask(dir string, request Request, columns *ColumnTask) (*job.SavedTask, error) {
	choosesFormat := request.Init != "" || request.SourcePrefix != nil || request.Task == dataset.Pairs
	if dir == "" || choosesFormat || !adapter.IsTrainedModel(dir) {
		return nil, nil
	}
	saved, err := job.InspectAdapter(dir)
	if err != nil {
		return nil, err
	}

	name, configs := cmp.Or(request.Task, job.PaperSettings().Task), request.TaskConfigs
	if columns != nil {
		name, configs = columns.Config.Name, []dataset.TaskConfig{columns.Config}
	}
	tasks, err := job.ParseTasks(name, configs...)
	if err != nil || !saved.Task.Is(tasks[0].Config()) {
		return nil, err
	}
	return saved.Task, nil
}

// checkInheritance keeps a new job that has chosen no prefix from losing or doubling one silently. trained is
// the task from which it may inherit, and ofModel is the result of modelTask. Both may be nil.
func (l Loader) checkInheritance(r *Resolved, trained, ofModel *job.SavedTask) error {
	if len(r.TaskConfigs) == 0 || r.TaskConfigs[0].Messages != "" {
		return nil
	}
	config := r.TaskConfigs[0]

	switch {
	case trained == nil:
		if ofModel != nil && ofModel.Source != "" && ofModel.Source != config.Source && !l.OnlyReads {
			l.logger().Warn("the model was trained on these columns in another format, which a new job does not "+
				"inherit; pass --source-prefix or a task config to keep it",
				"trained", ofModel.Source, "source", config.Source)
		}
		return nil
	case trained.Is(config):
		return checkNotDoubled(r, config)
	}

	// Other columns may be a new task, or new names for the old one.
	prefix, isRest := dataset.PrefixOver(trained.Source, config.Source)
	if !isRest && config.Name == dataset.Custom {
		prefix, _ = dataset.WordedLike(trained.Source, config.Source)
	}
	if !strings.HasPrefix(config.Source, prefix) {
		want := fmt.Sprintf(`%q if the initial adapter's task continues with other columns or labels, or else the `+
			`new task's prefix, which may be ""`, prefix)
		return &job.SettingError{Name: "source-prefix", Found: "missing", Want: want}
	}
	if trained.Source != "" {
		l.logger().Info("the initial adapter was trained on another task, so its input format is not inherited")
	}
	return nil
}

// checkNotDoubled returns an error if most inputs already start with the prefix that the job has inherited.
func checkNotDoubled(r *Resolved, config dataset.TaskConfig) error {
	inherits := func(o Origin) bool { return o.Name == "source-prefix" && o.Value != "" }
	if !slices.ContainsFunc(r.Origins, inherits) {
		return nil
	}
	train, err := r.LoadTraining(config.Name, dataset.Template(r.Template))
	if err != nil {
		return nil // Loading the job reports it.
	}

	prefix := train.Task.Prefix(train.Template)
	if 2*prefix.Repeats(train.Len(), train.At) <= train.Len() {
		return nil
	}
	return &job.SettingError{Name: "source-prefix", Found: "missing",
		Want: fmt.Sprintf(`"", because most inputs already start with the inherited prefix %q`, prefix)}
}
