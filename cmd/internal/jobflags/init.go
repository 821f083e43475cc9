package jobflags

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
)

// readInit resolves --init to an adapter, whose settings become the defaults. It returns the names
// of those settings. A path that does not exist here may exist on a remote coordinator, so it is
// left to the job's loader.
func (f *Flags) readInit(ctx context.Context, w io.Writer) (saved *adapter.File, names []string, err error) {
	s := f.settings
	if s.Init == "" {
		return nil, nil, nil
	}

	s.Init, err = models.FindRun(ctx, s.Init, w)
	if err != nil {
		return nil, nil, fmt.Errorf("--init: %w", err)
	}
	if _, err := os.Stat(s.Init); err != nil {
		return nil, nil, nil
	}

	file, err := adapter.Read(s.Init)
	if err != nil {
		return nil, nil, fmt.Errorf("--init: %w", err)
	}
	if file.FineTuned {
		return nil, nil, f.cmd.Usagef("--init %s is a fine-tuned model, not an adapter; pass it as --model", s.Init)
	}

	if s.Model == "" {
		base, err := adapter.BaseModel(s.Init)
		if err != nil {
			return nil, nil, fmt.Errorf("--init: %w", err)
		}
		s.Model = hub.NameOf(base)
	}

	return &file, s.Inherit(file, f.cmd.Changed), nil
}

// inheritTask adopts the template and the kind of head of a saved adapter, where they suit the
// job's tasks, and returns the names of the settings that it set.
func (f *Flags) inheritTask(saved *adapter.File) (names []string) {
	s := f.settings
	tasks, err := job.ParseTasks(s.Task, s.TaskConfigs...)
	if saved == nil || err != nil { // Validation reports an invalid task.
		return nil
	}

	trained, template, _ := dataset.DescribedTasks(saved.Metadata) // Loading reports invalid metadata.
	lacks := func(t dataset.Task) bool { return !slices.Contains(t.Templates(), template) }
	if trained != nil && trained[0].Embedded() == tasks[0].Embedded() && !f.cmd.Changed("template") &&
		!slices.ContainsFunc(tasks, lacks) {
		s.Template = string(template)
		names = append(names, "template")
	}

	// The adapted layers depend on the head, whereas an input prompt transfers to either kind.
	sameLabels := trained != nil && slices.Equal(trained[0].LabelNames(), tasks[0].LabelNames())
	if !f.cmd.Changed("head") && (sameLabels || saved.Length == 0) && !s.NeedsHead() && len(tasks) == 1 {
		switch linear := saved.Head != nil; {
		case linear && tasks[0].LabelNames() != nil:
			s.Head = job.HeadLinear
			names = append(names, "head")
		case linear || tasks[0].MultiLabel(): // The task needs the other kind.
		case trained != nil:
			s.Head = job.HeadLM
			names = append(names, "head")
		default: // The model decides; see job.Settings.Head.
			names = append(names, "head")
		}
	}

	return names
}
