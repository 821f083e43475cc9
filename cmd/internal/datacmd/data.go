package datacmd

import (
	"io/fs"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/dataset"
)

// New returns the "dpt data" command.
func New() *cli.Command {
	cmd := cli.NewParent("dpt data",
		"Shows what a model reads of a task's data, before anything is trained, and writes it to files.")
	cmd.Short = "Download, inspect and convert datasets"
	cmd.Examples = []cli.Example{
		{Command: "dpt data preview --task reviews/reviews.toml"},
		{Command: "dpt data convert --task cb --data ./superglue --out texts --format csv"},
	}
	cmd.Add("Commands", getCommand(), previewCommand(), batchesCommand(), convertCommand())
	return cmd
}

// dataFlags say which texts are made of which data.
type dataFlags struct {
	task, data, template string

	tasks []dataset.Task
	fsys  fs.FS
}

func (f *dataFlags) bind(cmd *cli.Command) {
	g := cmd.Group("Data")
	g.String(&f.task, "task", "one of "+strings.Join(dataset.Tasks(), ", ")+", "+dataset.Pairs+", or FILE.toml that describes "+
		"another, or several with commas: `TASK`", jobflags.CheckTasks).Required()
	g.String(&f.data, "data", "`DIR` with train, val and test files, or such a directory for each task", cli.Existing).
		DefaultText("the embedded data set; the directory of FILE.toml")
	f.template = string(dataset.DPT)
	g.String(&f.template, "template", "how examples become text, `NAME`: dpt, t5, or one of the task's description")
}

// open reads the descriptions and opens the data. Call it after Parse.
func (f *dataFlags) open(cmd *cli.Command) error {
	list, err := jobflags.ReadTasks(f.task)
	if err != nil {
		return err
	}
	if f.tasks, err = list.List(); err != nil {
		return err
	}
	for _, task := range f.tasks {
		if _, err := task.Fields(dataset.Template(f.template)); err != nil {
			return cmd.Usagef("--template %s: %s", f.template, err)
		}
	}
	if f.data == "" {
		f.data = list.Dir
	}
	f.fsys, err = dataset.OpenDir(f.data)
	return err
}

// splitNames are the names of the splits, in the order in which commands write them.
var splitNames = []string{"train", "val", "test"}

// examples are those of a split as a model sees them: the training examples of train, and the ones
// to decode of the others. There are none if the data has no such split.
func (f *dataFlags) examples(task dataset.Task, split string) (examples, error) {
	there, err := dataset.HasSplit(f.fsys, task, split)
	if err != nil || !there {
		return nil, err
	}
	if split == "train" {
		return dataset.LoadTraining(f.fsys, task, dataset.Template(f.template))
	}
	s, err := dataset.Load(f.fsys, task, split, dataset.Template(f.template))
	if err != nil {
		return nil, err
	}
	return evaluated(s.Eval), nil
}

// examples are a dataset.Training, or those of another split.
type examples interface {
	Len() int
	At(i int) dataset.Example
}

type evaluated []dataset.Example

func (e evaluated) Len() int                 { return len(e) }
func (e evaluated) At(i int) dataset.Example { return e[i] }
