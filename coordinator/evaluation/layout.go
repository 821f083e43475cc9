package evaluation

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
)

// Only a run's own data has the splits and the layout of its job. Any other data means the same for every run.

// jobIn returns the job of a run, which may be nil, if data is its training file or its directory, even in
// another place, or its file of the given split. Otherwise it returns nil.
func jobIn(r *run.Run, data, split string) *job.Settings {
	if r == nil || r.Settings == nil || r.Settings.TaskConfigs == nil { // Built-in tasks choose nothing.
		return nil
	}

	s := r.Settings
	own := []string{s.Data}
	if split != "train" && split != "test" {
		own = append(own, s.ValData)
	}
	for _, name := range slices.Compact([]string{"train", split}) {
		if files := s.FilesOf(name); len(files) == 1 { // A single shard is other data.
			own = append(own, files...)
		}
	}
	if isOneOf(data, own) {
		return s
	}
	if _, err := os.Stat(data); err != nil {
		return nil
	}
	if moved := movedTo(*s, data); moved.TrainsAs(r.Spec) {
		return &moved
	}
	return nil
}

// movedTo returns the settings of a job whose training file or directory is now data.
func movedTo(s job.Settings, data string) job.Settings {
	dir, file := job.DataQuery{Path: data}.Split()
	exists := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	}

	if name, err := filepath.Rel(s.Data, s.ValData); err == nil && filepath.IsLocal(name) && exists(name) {
		s.ValData = filepath.Join(dir, name)
	}
	s.Data = dir
	if file == "" {
		return s
	}

	s.TaskConfigs = slices.Clone(s.TaskConfigs)
	config := &s.TaskConfigs[0]
	files := map[string]string{"train": "./" + file}
	for split, name := range config.Files {
		if name == config.Files["train"] {
			files[split] = files["train"]
		} else if exists(name) { // Otherwise it may have been renamed too.
			files[split] = name
		}
	}
	config.Files = files
	return s
}

// ForRows returns the tasks that an adapter records as they read the rows of c. If those are a split of the
// run's own data, it also sets c.Job.
func (c *Config) ForRows(recorded []dataset.Task) []dataset.Task {
	if c.Data != "" && (c.Split != "" || !dataset.IsDataFile(c.Data)) {
		own := jobIn(c.Run, c.Data, c.splitName())
		if own != nil && dataset.SameName(cmp.Or(c.SplitColumn, own.TaskConfigs[0].SplitColumn),
			own.TaskConfigs[0].SplitColumn) {
			c.Job = own
		}
	}
	if c.Job != nil {
		return recorded
	}

	var own *job.Settings
	if c.Run != nil {
		own = c.Run.Settings
	}
	var tasks []dataset.Task
	for _, task := range recorded {
		tasks = append(tasks, ForData(task, own, c.Data))
	}
	return tasks
}

// ForData returns an adapter's task as it reads the data that a command names, which is empty for a
// stream. s is the adapter's job, or nil.
//
// The task's reading options describe the files of training. Any bytes are valid in most encodings, and
// any table can be read by position, so those two options would misread another file without an error.
func ForData(task dataset.Task, s *job.Settings, data string) dataset.Task {
	task = task.WithSplitsOf(dataset.Task{})
	dialect := task.Config().Dialect
	if dialect.AllExplicit().Explicit == nil {
		return task // A built-in task must remain comparable.
	}

	dialect.Encoding = ""
	isOwn := s != nil && isOneOf(data,
		slices.Concat([]string{s.Data, s.ValData}, s.FilesOf("train"), s.FilesOf("val"), s.FilesOf("test")))
	if !isOwn {
		dialect.Columns = nil
		dialect.Borrowed = true
	}
	return task.WithDialect(dialect)
}

// checkDirectory returns an error if data is a directory of several data sets, and nothing says which of
// them an adapter's task means.
func checkDirectory(task dataset.Task, data, split string) error {
	info, err := os.Stat(data)
	if err != nil || !info.IsDir() || task.Embedded() || task.Config().Files["train"] != "" {
		return nil
	}
	fsys, err := dataset.OpenDir(data)
	if err != nil {
		return err
	}
	return fault.Permanent(dataset.CheckOneDataSet(fsys, task, split))
}

// isOneOf reports whether data names one of the paths, which may be data sets on the hub.
func isOneOf(data string, paths []string) bool {
	named, err := os.Stat(data)
	if err != nil {
		return data != "" && slices.Contains(paths, job.DataURL(data))
	}
	return slices.ContainsFunc(paths, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && os.SameFile(info, named)
	})
}
