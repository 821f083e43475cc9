package datacmd

import (
	"cmp"
	"log/slog"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
)

// New returns the "dpt data" command.
func New() *cli.Command {
	cmd := cli.NewParent("dpt data",
		"Download datasets, inspect the model inputs that they produce, and convert them to other formats.")
	cmd.Short = "Download, inspect and convert datasets"
	cmd.Examples = []cli.Example{
		{Command: "dpt data preview --task reviews/reviews.toml"},
		{Command: "dpt data convert --task cb --data ./superglue --out texts --format csv"},
	}
	cmd.Add("Commands", getCommand(), previewCommand(), batchesCommand(), convertCommand())
	return cmd
}

// dataFlags selects the tasks, their data and the template.
type dataFlags struct {
	settings job.Settings

	tasks []dataset.Task
}

func (f *dataFlags) bind(cmd *cli.Command) {
	f.settings = job.PaperSettings()
	s := &f.settings
	s.Task = ""
	g := cmd.Group("Data")
	g.String(&s.Task, "task", "one of "+strings.Join(dataset.Tasks(), ", ")+", "+dataset.Pairs+", or a task config "+
		"FILE.toml; `TASK` may be a comma-separated list", jobflags.CheckTasks).Required()
	g.String(&s.Data, "data", "read the splits from `DIR` or its per-task subdirectories", cli.Existing).
		DefaultText("the embedded dataset, or the directory of FILE.toml")
	g.String(&s.Template, "template",
		"format examples with template `NAME`: dpt, paper, t5, or one from the task config")
}

// open reads the task configs and opens the data directory.
func (f *dataFlags) open(cmd *cli.Command) error {
	s := &f.settings
	list, err := jobflags.ReadTasks(s.Task)
	if err != nil {
		return err
	}
	s.Task = list.Names
	s.TaskConfigs = list.TaskConfigs
	s.Data = cmp.Or(s.Data, list.Dir)
	return f.load(cmd)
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
// returns nil if the split does not exist.
func (f *dataFlags) examples(task dataset.Task, split string, log *slog.Logger) (examples, error) {
	fsys, task, err := f.settings.OpenSplit(nil, task, split)
	if err != nil {
		return nil, err
	}

	exists, err := dataset.HasSplit(fsys, task, split)
	if err != nil || !exists {
		return nil, err
	}

	if split == "train" {
		train, err := dataset.LoadTraining(fsys, task, dataset.Template(f.settings.Template))
		if err == nil {
			train.Skipped.Warn(log.With(dataset.TaskAttr(task.Name()), "split", split))
		}
		return train, err
	}

	s, err := dataset.Load(fsys, task, split, dataset.Template(f.settings.Template))
	if err != nil {
		return nil, err
	}

	s.Warn(0, log)
	return evalExamples(s.Eval), nil
}

// examples provides random access to a split.
type examples interface {
	Len() int
	At(i int) dataset.Example
}

type evalExamples []dataset.Example

func (e evalExamples) Len() int                 { return len(e) }
func (e evalExamples) At(i int) dataset.Example { return e[i] }
