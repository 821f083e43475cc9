package job

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/hub"
)

// Tasks is a parsed list of tasks.
type Tasks struct {
	List        []dataset.Task       // List holds the tasks, in their order.
	Names       string               // Names is comma-separated.
	TaskConfigs []dataset.TaskConfig // TaskConfigs defines the custom tasks.
	// Dir is the default data directory: that of the first task config if all tasks are custom, and
	// otherwise empty.
	Dir string
}

// ReadTasks parses a comma-separated list of task config files and names. A name refers to a
// built-in task or to one of custom.
func ReadTasks(list string, custom ...dataset.TaskConfig) (t Tasks, err error) {
	t.TaskConfigs = slices.Clone(custom)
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
	t.List, err = ParseTasks(t.Names, t.TaskConfigs...)
	return t, err
}

// IsDataPath reports whether name has the extension of a data file or an archive.
func IsDataPath(name string) bool {
	return dataset.IsDataFile(name) || strings.EqualFold(filepath.Ext(name), ".zip")
}

// DataURL is like [hub.DataURL], but takes the name of a data file or an archive for a path.
func DataURL(data string) string {
	if IsDataPath(data) {
		return data
	}
	return hub.DataURL(data)
}
