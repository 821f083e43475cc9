package run

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/prompt"
	"github.com/dptune/dpt/model/tiny"
)

// Choices is a request as text: it maps the name of each setting that the user chose to its value.
type Choices map[string]string

// Overwrite is the only choice that is not a setting of the job, so [Run.Compare] ignores it.
const Overwrite = "overwrite"

// Difference is how a request differs from the one that started a run. Each value includes the
// differences of those before it.
type Difference int

const (
	// Same means that the request repeats the run's.
	Same Difference = iota
	// Moved means that it names other paths, such as those in the scratch directory of each Slurm job.
	// Only loading the files can show whether they have the same contents.
	Moved
	// OtherLength means that it chooses another number of steps or epochs.
	OtherLength
	// OtherJob means that it adds, omits or changes any other choice.
	OtherJob
)

var (
	paths   = []string{"model", "tokenizer", "data", "val-data", "task", "init"}
	lengths = []string{"steps", "epochs"}
)

// Compare tells how a request differs from the run's. It reads no file and applies no default, so its
// answer is the same in every release.
func (r *Run) Compare(request Choices) Difference {
	if r == nil || r.Choices == nil || request == nil || r.CheckFormat() != nil {
		return OtherJob
	}
	have, want := r.Choices.canonical(), request.canonical()

	difference := Same
	for _, name := range slices.Concat(slices.Collect(maps.Keys(have)), slices.Collect(maps.Keys(want))) {
		before, had := have[name]
		value, has := want[name]
		switch possible := r.PossibleChoices[name]; {
		case had == has && before == value, has && slices.Contains(possible, value):
		case slices.Contains(paths, name) && has && (had || cmp.Or(possible...) != ""):
			difference = max(difference, Moved)
		case want.hasLength() && slices.Contains(lengths, name):
			difference = max(difference, OtherLength)
		default:
			return OtherJob
		}
	}
	return difference
}

// HasPaths reports whether a request names the run's files as the run's own did.
func (r *Run) HasPaths(request Choices) bool {
	have, request := r.Choices.canonical(), request.canonical()
	return !slices.ContainsFunc(paths, func(name string) bool {
		same := filepath.Clean(request[name]) == filepath.Clean(have[name])
		return !same && !slices.Contains(r.PossibleChoices[name], request[name])
	})
}

// canonical returns the job's choices with one spelling for those that have two.
func (c Choices) canonical() Choices {
	c = maps.Clone(c)
	delete(c, Overwrite)
	if c["model"] == tiny.Name && c["label-column"] == "" && c["init"] == "" { // Nothing else selects a model.
		delete(c, "model")
	}
	if c["method"] == prompt.DPT && (adapter.Options{PromptLayers: c["prompt-layers"]}).PerLayer() {
		c["method"] = adapter.PerLayerDPT
	}
	return c
}

func (c Choices) hasLength() bool { return c["steps"] != "" || c["epochs"] != "" }

// SettingsFor returns the settings with which the run continues under a request that repeats its own.
// resolved is what a new job would get. It supplies only the files and a chosen length, so that no
// default of today reaches the run.
func (r *Run) SettingsFor(request Choices, resolved job.Settings) job.Settings {
	s := *r.Settings
	if request == nil { // A Go program passes complete settings.
		resolved.Format = s.Format
		resolved.Reading = s.Reading
		return resolved
	}

	if request["model"] != "" || !hub.IsName(s.Model) { // A model on the hub may have been a default.
		s.Model = resolved.Model
	}
	s.Tokenizer = resolved.Tokenizer
	s.Data = resolved.Data
	s.ValData = resolved.ValData
	s.Init = resolved.Init
	s.InitialAdapter = resolved.InitialAdapter

	s.TaskConfigs = slices.Clone(resolved.TaskConfigs)
	if s.Task == resolved.Task && len(s.TaskConfigs) == len(r.Settings.TaskConfigs) {
		r.keepTasks(&s, request)
	}
	s.Task = resolved.Task

	if request.hasLength() { // That also turns off the default early stopping.
		s.Steps = resolved.Steps
		s.StepLimit = resolved.StepLimit
		s.MinSteps = resolved.MinSteps
		s.AutoStop = resolved.AutoStop
		s.Patience = resolved.Patience
	}
	if request["epochs"] != "" {
		s.Epochs = resolved.Epochs
	}
	return s
}

// keepTasks restores the defaults that the run's task configs had. A config that was inferred from the
// data has nothing but defaults, apart from the names of files that have moved. Any other must be read
// again, because the user may have edited it.
func (r *Run) keepTasks(s *job.Settings, request Choices) {
	inferred := request["task"] == ""
	for i, recorded := range r.Settings.TaskConfigs {
		switch {
		case inferred && r.HasPaths(request):
			s.TaskConfigs[i] = recorded
		case inferred:
			val := recorded.Files["val"]
			hasSameTraining := recorded.Files["train"] == s.TaskConfigs[i].Files["train"]
			recorded.Files = maps.Clone(s.TaskConfigs[i].Files)
			if recorded.Holdout {
				delete(recorded.Files, "val")
			} else if val != "" && recorded.Files != nil && hasSameTraining {
				recorded.Files["val"] = val // A new job may choose another file, or none.
			}
			s.TaskConfigs[i] = recorded
		case s.Format != job.CurrentFormat:
			s.TaskConfigs[i].Metrics = recorded.Metrics
			prefix, _ := dataset.PrefixOver(recorded.Source, s.TaskConfigs[i].Source)
			if _, chose := r.Choices["source-prefix"]; !chose && (s.ContinuesModel || s.Init != "") {
				s.TaskConfigs[i] = s.TaskConfigs[i].WithPrefix(prefix) // A new job may not inherit it.
			}
		}
	}
}
