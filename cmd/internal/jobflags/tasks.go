package jobflags

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/settings"
	"github.com/dptune/dpt/dataset"
)

// Tasks is a parsed --task flag.
type Tasks struct {
	Names       string               // Names is comma-separated.
	TaskConfigs []dataset.TaskConfig // TaskConfigs defines the custom tasks.
	// Dir is the default data directory: that of the first task config if all tasks are custom, and
	// otherwise empty.
	Dir string
}

// ReadTasks parses a comma-separated list of built-in task names and task config files.
func ReadTasks(list string) (t Tasks, err error) {
	var names []string
	files := 0
	for _, name := range strings.Split(list, ",") {
		name = strings.TrimSpace(name)
		if strings.EqualFold(filepath.Ext(name), ".toml") {
			d, err := dataset.ReadTaskConfig(name)
			if err != nil {
				return t, err
			}
			if files == 0 {
				t.Dir = filepath.Dir(name)
			}
			files++
			t.TaskConfigs = append(t.TaskConfigs, d)
			name = d.Name
		}

		names = append(names, name)
	}

	if files < len(names) {
		t.Dir = ""
	}

	t.Names = strings.Join(names, ",")
	_, err = t.List()
	return t, err
}

// List returns the tasks, in their order.
func (t Tasks) List() ([]dataset.Task, error) { return job.ParseTasks(t.Names, t.TaskConfigs...) }

// isDataFile reports whether data names a file of examples instead of a directory.
func isDataFile(data string) bool { return dataset.IsDataFile(data) && cli.ExistingDir(data) != nil }

// definesTaskByColumns reports whether the task comes from the columns of the data instead of
// --task.
func (f *Flags) definesTaskByColumns(data string) bool {
	if f.hasColumns() {
		return true
	}
	return !f.cmd.Changed("task") && (isDataFile(data) || lacksDefaultTask(data))
}

// readTasks replaces the task config files in the request with their contents, and verifies that
// they define the template.
func (f *Flags) readTasks(request *settings.Request) error {
	if isDataFile(request.Data) {
		return f.cmd.Usagef("--data %s is a file, but --task finds its splits in a directory; pass the directory, or "+
			"replace --task with --text-column and --label-column or --target-column", request.Data)
	}

	list, err := ReadTasks(cmp.Or(request.Task, job.PaperSettings().Task))
	if err != nil {
		return f.cmd.Usagef("--task: %s", err)
	}

	tasks, err := list.List()
	if err != nil {
		return f.cmd.Usagef("--task: %s", err)
	}

	template := cmp.Or(dataset.Template(request.Template), dataset.DPT)
	for _, task := range tasks {
		if _, err := task.Fields(template); err != nil {
			return f.cmd.Usagef("--template %s: %s", template, err)
		}
	}

	if request.Task != "" {
		request.Task = list.Names
	}
	request.TaskConfigs = list.TaskConfigs
	request.Data = cmp.Or(request.Data, list.Dir)
	return nil
}

// lacksDefaultTask reports whether a directory has a training file without the fields of RTE.
func lacksDefaultTask(dir string) bool {
	names, err := dataset.Columns(trainingFile(dir), dataset.Dialect{})
	return err == nil && !slices.Contains(names, "premise")
}

// CheckTasks validates a value of --task.
func CheckTasks(list string) error {
	_, err := ReadTasks(list)
	if err != nil && !strings.Contains(strings.ToLower(list), ".toml") {
		return fmt.Errorf("want one of %s, %s, or FILE.toml, or a comma-separated list without duplicates",
			strings.Join(dataset.Tasks(), ", "), dataset.Pairs)
	}
	return err
}
