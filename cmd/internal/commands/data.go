package commands

import (
	"errors"
	"io/fs"
	"log/slog"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
)

// dataCommand returns the "dpt data" command.
func dataCommand() *cli.Command {
	cmd := cli.NewParent("dpt data",
		"Download datasets and inspect the model inputs that they produce.")
	cmd.Short = "Download and inspect datasets"
	cmd.Examples = []cli.Example{
		{Command: "dpt data preview --task reviews/reviews.toml"},
	}
	cmd.Add("Commands", dataGetCommand(), dataPreviewCommand(), dataBatchesCommand())
	return cmd
}

// dataFlags selects the tasks, their data and the template.
type dataFlags struct {
	settings job.Settings

	tasks []dataset.Task
}

// load parses the tasks of the resolved settings and opens their data directory.
func (f *dataFlags) load(cmd *cli.Command) (err error) {
	s := &f.settings
	f.tasks, err = job.ParseTasks(s.Task, s.TaskConfigs...)
	if err != nil {
		return err
	}
	for _, task := range f.tasks {
		if _, err := task.Fields(dataset.Template(s.Template)); err != nil {
			return cmd.Usagef("--template %s: %s", s.Template, err)
		}
	}
	return nil
}

var splitNames = []string{"train", "val", "test"}

// examples returns the training examples of "train" and the evaluation examples of other splits. It
// also returns the split's files, which are nil if it does not exist.
func (f *dataFlags) examples(task dataset.Task, split string, log *slog.Logger) (exampleSource, []string, error) {
	fsys, task, err := f.settings.OpenSplit(task, split)
	if err != nil {
		return nil, nil, err
	}

	files, err := dataset.FilesOf(fsys, task, split)
	if errors.Is(err, fs.ErrNotExist) {
		if similar := dataset.Candidates(err); len(similar) > 0 {
			log.Info("ignoring files that may belong to other data", "split", split,
				"files", strings.Join(similar, " "))
		}
		return nil, nil, nil
	} else if err != nil {
		return nil, nil, fault.Permanent(err)
	}

	if split == "train" {
		train, err := dataset.LoadTraining(fsys, task, dataset.Template(f.settings.Template))
		if err == nil {
			train.Skipped.Warn(train.Len(), nil, log.With(dataset.TaskAttr(task.Name()), "split", split))
		}
		return train, files, fault.Permanent(err)
	}

	s, err := dataset.Load(fsys, task, split, dataset.Template(f.settings.Template))
	if err != nil {
		return nil, nil, fault.Permanent(err)
	}

	s.Warn(0, nil, log)
	return evalExamples(s.Eval), files, nil
}

// exampleSource provides random access to a split.
type exampleSource interface {
	Len() int
	At(i int) dataset.Example
}

type evalExamples []dataset.Example

func (e evalExamples) Len() int                 { return len(e) }
func (e evalExamples) At(i int) dataset.Example { return e[i] }
