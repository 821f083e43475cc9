package jobflags

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/job"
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

// readTasks loads task configs into the settings and verifies that they define the template.
func (f *Flags) readTasks(ctx context.Context, log *slog.Logger, w io.Writer) error {
	if !f.hasTask {
		return nil
	}

	isFile := dataset.IsDataFile(f.settings.Data) && cli.ExistingDir(f.settings.Data) != nil
	if f.hasColumns() || !f.cmd.Changed("task") && (isFile || lacksDefaultTask(f.settings.Data)) {
		return f.inferTask(ctx, log, w)
	}
	if isFile {
		return f.cmd.Usagef("--data %s is a file, but --task finds its splits in a directory; pass the directory, or "+
			"replace --task with --text-column and --label-column or --target-column", f.settings.Data)
	}

	t, err := ReadTasks(f.settings.Task)
	if err != nil {
		return f.cmd.Usagef("--task: %s", err)
	}

	tasks, err := t.List()
	if err != nil {
		return f.cmd.Usagef("--task: %s", err)
	}

	for _, task := range tasks {
		if _, err := task.Fields(dataset.Template(f.settings.Template)); err != nil {
			return f.cmd.Usagef("--template %s: %s", f.settings.Template, err)
		}
	}

	f.settings.Task = t.Names
	f.settings.TaskConfigs = t.TaskConfigs
	if t.Dir != "" && f.settings.Data == "" {
		f.settings.Data = t.Dir
	}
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
