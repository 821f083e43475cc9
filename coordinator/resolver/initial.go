package resolver

import (
	"cmp"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// The functions in this file return the values that a job inherits from its initial adapter. The input format
// is among them only if job.SavedTask.Is the job's task.

func (r *resolver) initialPath() candidate[string] {
	if r.initial == nil {
		return candidate[string]{}
	}
	return chosen(r.initial.Path)
}

func (r *resolver) inheritedMethod() candidate[string] {
	if r.initial == nil {
		return candidate[string]{}
	}
	return because(r.initial.Method, FromInitialAdapter)
}

// inheritedPromptLayers applies unless the job's method cannot have the adapter's per-layer
// prompts.
func (r *resolver) inheritedPromptLayers() candidate[string] {
	if r.initial == nil {
		return candidate[string]{}
	}
	applies := r.initial.PromptLayers == "" || r.initial.Method == r.Method
	return when(applies, because(r.initial.PromptLayers, FromInitialAdapter))
}

func (r *resolver) inheritedPromptLength() candidate[int] {
	if r.initial == nil {
		return candidate[int]{}
	}
	return when(r.initial.PromptLength > 0, because(r.initial.PromptLength, FromInitialAdapter))
}

// inheritedBottleneck applies to the same method only, because each gives it its own meaning.
func (r *resolver) inheritedBottleneck() candidate[int] {
	if r.initial == nil {
		return candidate[int]{}
	}
	lacksFactors := r.isLowRankPrompt() && r.initial.Bottleneck == 0
	return when(r.initial.Method == r.Method && !lacksFactors, because(r.initial.Bottleneck, FromInitialAdapter))
}

// trainedBy names the origin of the input format that the job inherits.
func (r *resolver) trainedBy() string {
	if r.initial != nil {
		return FromInitialAdapter
	}
	return "the model's training"
}

// hasTrainedTask reports whether the job inherits an input format.
func (r *resolver) hasTrainedTask() bool { return r.trained.Is(r.tasks[0].Config()) }

// inheritedTemplate applies if all of the job's tasks have the adapter's template. A name such as "t5" means
// the same for all built-in tasks, so it also applies between those.
func (r *resolver) inheritedTemplate() candidate[string] {
	if r.trained == nil {
		return candidate[string]{}
	}
	trained := r.trained
	hasTemplate := job.AllHaveTemplate(r.tasks, dataset.Template(trained.Template))
	applies := hasTemplate && (r.hasTrainedTask() || trained.BuiltIn && r.tasks[0].Embedded())
	return when(applies, because(trained.Template, r.trainedBy()))
}

// inheritedWording returns the adapter's source prefix. It gives a task that columns define the rest of
// the adapter's source too. A task config has its own, and gets the prefix if that was all that it lacked.
func (r *resolver) inheritedWording() candidate[string] {
	if !r.hasTrainedTask() || r.trained.Source == "" || r.hasConversations() {
		return candidate[string]{}
	}

	trained := r.trained.Source
	if r.columnTask == nil {
		prefix, isRest := dataset.PrefixOver(trained, r.tasks[0].Config().Source)
		return when(isRest, because(prefix, r.trainedBy()))
	}

	prefix, source := dataset.WordedLike(trained, r.TaskConfigs[0].Source)
	r.TaskConfigs[0].Source = source
	return because(prefix, r.trainedBy())
}

func (r *resolver) inheritedLengths() (source, target candidate[int]) {
	if !r.hasTrainedTask() {
		return source, target
	}
	trained := r.trained
	return when(trained.MaxSourceLength > 0, because(trained.MaxSourceLength, r.trainedBy())),
		when(trained.MaxTargetLength > 0, because(trained.MaxTargetLength, r.trainedBy()))
}

// inheritLists makes the task of some columns read lists as the trained one does. That precedes inferring the
// task, so it is not known yet whether their labels differ.
func inheritLists(config *dataset.TaskConfig, trained *job.SavedTask, classifies bool) {
	assumed := *config
	if trained != nil && classifies {
		assumed.Labels = trained.Classes
	}
	if trained.Is(assumed) {
		config.TargetList = cmp.Or(config.TargetList, trained.TargetList)
		config.ListSeparator = trained.ListSeparator
	}
}

// inheritedHead returns the adapter's kind of head, if the job's task allows it.
func (r *resolver) inheritedHead() candidate[string] {
	if r.initial == nil || r.Method == adapter.MethodHead || len(r.tasks) > 1 {
		return candidate[string]{}
	}
	task := r.tasks[0]

	// A prompt at the input transfers to another task with either kind of head. The layers that other
	// adapters change depend on the head.
	sameLabels := r.initial.Task != nil && r.initial.Task.HasLabelsOf(task)
	if r.initial.HasInputPrompt() && !sameLabels {
		return candidate[string]{}
	}

	if r.initial.LinearHead {
		return when(task.LabelNames() != nil, because(job.HeadLinear, FromInitialAdapter))
	}
	return when(!task.MultiLabel(), because(job.HeadLM, FromInitialAdapter))
}

// inheritedOptimizer returns the optimizer that trained the adapter, or nil if the job has another
// method or kind of head. Another optimizer or rate can erase within a few steps what it has learned.
func (r *resolver) inheritedOptimizer() *job.SavedOptimizer {
	if r.initial == nil || r.initial.Method != r.Method || r.initial.LinearHead != (r.Head == job.HeadLinear) {
		return nil
	}
	return r.initial.Optimizer
}

// scoresInitial reports whether the initial adapter can predict the job's answers. A linear head that
// it lacks, or has for other labels, starts from zero.
func (r *resolver) scoresInitial() bool {
	if r.initial == nil {
		return false
	}
	keepsHead := r.initial.LinearHead && r.initial.Task != nil && r.initial.Task.HasLabelsOf(r.tasks[0])
	return r.Head != job.HeadLinear || keepsHead
}

// inheritLabels gives a task the labels of the initial adapter, if its rows have only some of them. A few
// new rows rarely have every class, and the adapter would otherwise lose its head and those classes.
// The same holds if only one side names its numbers, unless the user has just chosen those names.
func inheritLabels(config *dataset.TaskConfig, trained *job.SavedTask, choseNames bool) (inherited bool) {
	if !trained.Is(*config) || config.LabelVectors {
		return false
	}

	classes := trained.Classes
	isNew := func(label dataset.Label) bool {
		return !slices.ContainsFunc(classes, func(class dataset.Label) bool {
			isUnnamed := label.Name == label.Data || (class.Name == class.Data && !choseNames)
			return class == label || (class.Data == label.Data && class.Name != label.Name && isUnnamed)
		})
	}
	if len(config.Labels) == 0 || slices.Equal(config.Labels, classes) || slices.ContainsFunc(config.Labels, isNew) {
		return false
	}
	config.Labels = slices.Clone(classes)
	return true
}
